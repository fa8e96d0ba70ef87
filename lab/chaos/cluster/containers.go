//go:build linux

package cluster

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/harness"
)

// project is a run of docker-compose.yml with its own names and ports.
type project struct {
	name    string
	env     []string
	compose []string // the command of Compose v2 or v1
}

// services are the nodes' names in docker-compose.yml.
var services = [Size]string{"n1", "n2", "n3"}

// NewContainers builds the shipped image and starts a cluster of its containers. The working
// directory must be that of docker-compose.yml. Call Close even if NewContainers returns an error.
func NewContainers(o Options) (*Cluster, error) {
	name := fmt.Sprintf("onced-chaos-%d", os.Getpid())
	p := &project{name: name, compose: []string{"docker", "compose"}}
	if run("docker", "compose", "version") != nil {
		p.compose = []string{"docker-compose"}
	}
	p.env = append(os.Environ(), "COMPOSE_PROJECT_NAME="+name, "ONCED_IMAGE="+name+":node", "COMPOSE_FILE=docker-compose.yml")
	c := &Cluster{options: o, project: p, nodes: &harness.Cluster{}, close: func() {}}
	publish := func(variable string) (string, error) {
		addr, err := harness.FreeAddr()
		p.env = append(p.env, variable+"="+addr)
		return addr, err
	}
	for seat, service := range services {
		n := &harness.Node{Name: service}
		n.Log = filepath.Join(o.Dir, service+".log")
		var err, err2 error
		n.API, err = publish(strings.ToUpper(service) + "_API")
		n.Gateway, err2 = publish(strings.ToUpper(service) + "_GATEWAY")
		if err := errors.Join(err, err2); err != nil {
			return c, err
		}
		c.nodes.Nodes = append(c.nodes.Nodes, n)
		c.seats[seat] = &Node{Node: n, cluster: c, seat: seat, process: &container{project: p, service: service}}
	}
	c.services = []*Service{{Name: onced.DefaultService, inNodes: c.nodes.Gateways()}}
	provider, err := publish("PROVIDER")
	if err != nil {
		return c, err
	}
	c.provider = "http://" + provider
	_, err = p.run("scripts/compose-up")
	return c, err
}

// run runs a command in its own process group, so that Ctrl-C does not interrupt it, and returns
// its output.
func (p *project) run(name string, args ...string) (string, error) {
	c := exec.Command(name, args...)
	c.Env, c.SysProcAttr = p.env, &syscall.SysProcAttr{Setpgid: true}
	out, err := c.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, strings.TrimSpace(string(out)))
	}
	return string(out), nil
}

func (p *project) docker(args ...string) (string, error) { return p.run("docker", args...) }

// container returns the ID of a service's container.
func (p *project) container(service string) (string, error) {
	out, err := p.docker("ps", "-aq", "--filter", "label=com.docker.compose.project="+p.name,
		"--filter", "label=com.docker.compose.service="+service)
	if ids := strings.Fields(out); err == nil && len(ids) != 1 {
		err = fmt.Errorf("%d containers for the service %s, expected 1", len(ids), service)
	}
	return strings.TrimSpace(out), err
}

func (p *project) network() string { return p.name + "_default" }

func (p *project) disconnect(service string) error {
	id, err := p.container(service)
	if err == nil {
		_, err = p.docker("network", "disconnect", p.network(), id)
	}
	return err
}

// reconnect connects all nodes to the network, under the names that the others use.
func (p *project) reconnect() error {
	for _, service := range services {
		id, err := p.container(service)
		if err != nil {
			return err
		}
		connected, err := p.docker("inspect", "--format", "{{len .NetworkSettings.Networks}}", id)
		if err == nil && strings.TrimSpace(connected) == "0" {
			_, err = p.docker("network", "connect", "--alias", service, p.network(), id)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// saveLog writes the log of a service's container to a file.
func (p *project) saveLog(service, file string) {
	if id, err := p.container(service); err == nil {
		log, _ := p.docker("logs", id) // an unreadable log is saved as an empty one
		_ = os.WriteFile(file, []byte(log), 0o600)
	}
}

// remove removes the project's containers, volumes, network, and image.
func (p *project) remove() error {
	args := append(p.compose[1:len(p.compose):len(p.compose)], "down", "--volumes", "--rmi", "all")
	_, err := p.run(p.compose[0], args...)
	return err
}

// container is the process of a node that runs in a container.
type container struct {
	project *project
	service string
	id      string
	done    chan struct{} // nil before the first start; closed when the container has ended
	status  string        // exit status; set before done is closed
}

func (c *container) Start() (err error) {
	if c.id, err = c.project.container(c.service); err != nil {
		return err
	}
	if _, err := c.project.docker("start", c.id); err != nil { // does nothing if the container is running
		return err
	}
	done := make(chan struct{})
	c.done = done
	go func() {
		c.status, _ = c.project.docker("wait", c.id)
		close(done)
	}()
	return nil
}

func (c *container) Running() bool {
	if c.done == nil {
		return false
	}
	select {
	case <-c.done:
		return false
	default:
		return true
	}
}

func (c *container) Err() error {
	<-c.done
	return fmt.Errorf("exit status %s", strings.TrimSpace(c.status))
}

// Signal supports SIGSTOP and SIGCONT.
func (c *container) Signal(s syscall.Signal) error {
	verb := map[syscall.Signal]string{syscall.SIGSTOP: "pause", syscall.SIGCONT: "unpause"}[s]
	_, err := c.project.docker(verb, c.id)
	return err
}

func (c *container) Kill() {
	_, _ = c.project.docker("kill", c.id) // fails if the container has ended
	_ = c.Signal(syscall.SIGCONT)         // a paused container may not end
	<-c.done
}

func (c *container) Stop(timeout time.Duration) error {
	if _, err := c.project.docker("stop", "--time", fmt.Sprint(int(timeout.Seconds())), c.id); err != nil {
		return err
	}
	if err := c.Err(); strings.HasSuffix(err.Error(), " 137") {
		return fmt.Errorf("%s did not end within %s of SIGTERM and was killed", c.service, timeout)
	}
	return nil
}
