//go:build e2e

package compose

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/onced/onced/internal/harness"
)

// project runs the services of docker-compose.yml as processes. It changes only paths and
// addresses, in commands, in environments, and in the mounted YAML files:
//
//   - A path in a volume becomes a path in a temporary directory.
//   - A port of a container becomes its published address, or a free address on loopback.
//
// A path or an address that would not work between containers is an error.
type project struct {
	*composeFile
	repo      fs.FS
	binary    string
	dir       string
	addrs     map[string]string           // by SERVICE:PORT
	processes map[string]*harness.Process // by service; nil while a service waits for its dependencies
	copies    map[string][]string         // the files in each copy of a read-only volume
}

// newProject reads docker-compose.yml with the variables of this process.
func newProject(t *testing.T, repo fs.FS, binary string) (*project, error) {
	file, err := readCompose(repo, os.Getenv)
	if err != nil {
		return nil, err
	}
	p := &project{
		composeFile: file, repo: repo, binary: binary, dir: t.TempDir(),
		addrs: map[string]string{}, processes: map[string]*harness.Process{}, copies: map[string][]string{},
	}
	for name, s := range p.Services {
		for _, port := range s.Ports {
			p.addrs[name+":"+port.container] = port.published
		}
	}
	t.Cleanup(func() {
		for name, process := range p.processes {
			if process == nil {
				continue
			}
			process.Kill()
			if t.Failed() {
				t.Logf("log of %s:\n%s", name, process.LogTail(20))
			}
		}
	})
	return p, nil
}

// up starts all services, and waits until they are healthy.
func (p *project) up() error {
	names := slices.Sorted(maps.Keys(p.Services))
	clear(p.processes)
	for _, name := range names {
		if err := p.start(name); err != nil {
			return err
		}
	}
	for _, name := range names {
		if err := p.waitHealthy(name); err != nil {
			return err
		}
	}
	return nil
}

// down stops all services. Each must end within its grace period.
func (p *project) down() error {
	results := make(chan error)
	for name, process := range p.processes {
		go func() { results <- process.Stop(p.Services[name].StopGracePeriod) }()
	}
	var problems error
	for range p.processes {
		problems = errors.Join(problems, <-results)
	}
	return errors.Join(problems, p.verifyReadOnly())
}

// start starts a service after its dependencies have completed, unless it has already started.
func (p *project) start(name string) error {
	if process, seen := p.processes[name]; seen {
		if process == nil {
			return fmt.Errorf("%s depends on itself", name)
		}
		return nil
	}
	p.processes[name] = nil
	for dependency, until := range p.Services[name].DependsOn {
		if err := p.start(dependency); err != nil {
			return err
		}
		if until.Condition == "service_started" {
			continue
		}
		if err := waitSuccess(p.processes[dependency]); err != nil {
			return fmt.Errorf("%s, on which %s depends: %w", dependency, name, err)
		}
	}
	for _, m := range p.Services[name].Volumes {
		if err := p.mount(name, m); err != nil {
			return fmt.Errorf("mounting %s in %s: %w", m.source, name, err)
		}
	}
	process, err := p.process(name, p.Services[name].Command, false)
	if err != nil {
		return fmt.Errorf("command of %s: %w", name, err)
	}
	p.processes[name] = process
	return process.Start()
}

// waitSuccess waits until a process has ended, and returns an error unless it has succeeded.
func waitSuccess(process *harness.Process) error {
	select {
	case <-process.Done():
	case <-time.After(time.Minute):
		process.Kill()
	}
	if process.ExitCode() != 0 {
		return fmt.Errorf("%w: %s", process.Err(), process.LogTail(5))
	}
	return nil
}

// waitHealthy waits until the health check of a service succeeds. A service without a restart
// policy may complete instead.
func (p *project) waitHealthy(name string) error {
	s := p.Services[name]
	if s.Restart == "" || s.Restart == "no" {
		return waitSuccess(p.processes[name])
	}
	check, err := p.process(name, s.Healthcheck.Test, true)
	if err != nil {
		return fmt.Errorf("health check of %s: %w", name, err)
	}
	check.Log += ".health"
	for end := time.Now().Add(time.Minute); ; time.Sleep(100 * time.Millisecond) {
		if process := p.processes[name]; !process.Running() {
			return fmt.Errorf("%s has ended: %w: %s", name, process.Err(), process.LogTail(5))
		}
		if err := check.Start(); err != nil {
			return err
		}
		if err = waitSuccess(check); err == nil {
			return nil
		}
		if time.Now().After(end) {
			return fmt.Errorf("%s is not healthy: %w", name, err)
		}
	}
}

// process returns a process that runs a command in the place of a service's container. Only a
// health check may use loopback, which reaches its own container.
func (p *project) process(name string, command []string, isHealthCheck bool) (*harness.Process, error) {
	s := p.Services[name]
	if len(command) == 0 || command[0] != s.image.program {
		return nil, fmt.Errorf("%q does not run %s, the only program of the image", command, s.image.program)
	}
	workdir, err := p.path(name, s.image.workdir)
	if err != nil { // The directory is part of the image.
		workdir = p.dir
	}
	process := &harness.Process{
		Args: []string{"bash", "-c", `cd "$0" && exec "$@"`, workdir, p.binary},
		Log:  filepath.Join(p.dir, name+".log"),
	}
	for _, argument := range command[1:] {
		if isHealthCheck {
			argument = strings.NewReplacer("127.0.0.1:", name+":", "localhost:", name+":").Replace(argument)
		}
		if argument, err = p.translate(name, argument); err != nil {
			return nil, err
		}
		process.Args = append(process.Args, argument)
	}
	for variable, value := range s.Environment {
		if value, err = p.translate(name, value); err != nil {
			return nil, err
		}
		process.Env = append(process.Env, variable+"="+value)
	}
	return process, nil
}

// address matches HOST:PORT, and the host of a URL without a port.
var address = regexp.MustCompile(`[\w.-]*:\d+\b|//[\w.-]+(:\d+)?`)

// translate replaces the path or the addresses in a value of a service.
func (p *project) translate(name, value string) (string, error) {
	if strings.HasPrefix(value, "/") {
		return p.path(name, value)
	}
	if flag, path, ok := strings.Cut(value, "=/"); ok {
		path, err := p.path(name, "/"+path)
		return flag + "=" + path, err
	}
	var problems error
	value = address.ReplaceAllStringFunc(value, func(match string) string {
		addr := strings.TrimPrefix(match, "//")
		mapped, err := p.addr(name, addr)
		problems = errors.Join(problems, err)
		return strings.TrimSuffix(match, addr) + mapped
	})
	return value, problems
}

// addr returns the address that stands for a HOST:PORT in a service.
func (p *project) addr(name, addr string) (_ string, err error) {
	host, port, _ := strings.Cut(addr, ":")
	if host == "" || host == "0.0.0.0" {
		host = name
	}
	if p.Services[host] == nil || port == "" {
		return "", fmt.Errorf("%s is not a port of a service that other containers can reach", addr)
	}
	addr = host + ":" + port
	if p.addrs[addr] == "" {
		p.addrs[addr], err = harness.FreeAddr()
	}
	return p.addrs[addr], err
}

// path returns the path that stands for a path in a service.
func (p *project) path(name, path string) (string, error) {
	var found mount
	for _, m := range p.Services[name].Volumes {
		if strings.HasPrefix(path+"/", m.target+"/") && len(m.target) > len(found.target) {
			found = m
		}
	}
	if found.target == "" {
		return "", fmt.Errorf("%s is not in a volume", path)
	}
	return p.mountDir(name, found) + strings.TrimPrefix(path, found.target), nil
}

func (p *project) volumeDir(volume string) string { return filepath.Join(p.dir, "volumes", volume) }

// mountDir returns the directory of a mount. A service gets its own copy of a read-only volume,
// because only root can mount one.
func (p *project) mountDir(name string, m mount) string {
	if m.readOnly {
		return filepath.Join(p.dir, "copies", name, strings.ReplaceAll(m.target, "/", "_"))
	}
	return p.volumeDir(m.source)
}

// mount creates the directory of a mount.
func (p *project) mount(name string, m mount) (err error) {
	source := os.DirFS(p.volumeDir(m.source))
	if m.isBind() {
		source, err = fs.Sub(p.repo, filepath.Clean(m.source))
	} else {
		err = os.MkdirAll(p.volumeDir(m.source), 0o700)
	}
	if err != nil || !m.readOnly {
		return err
	}
	dir := p.mountDir(name, m)
	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	err = fs.WalkDir(source, ".", func(file string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() {
			return os.MkdirAll(filepath.Join(dir, file), 0o700)
		}
		text, err := fs.ReadFile(source, file)
		if err == nil && filepath.Ext(file) == ".yaml" {
			text, err = p.translateYAML(name, text)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", file, err)
		}
		return os.WriteFile(filepath.Join(dir, file), text, 0o400)
	})
	if err == nil {
		p.copies[dir], err = filepath.Glob(filepath.Join(dir, "*"))
	}
	return err
}

func (p *project) translateYAML(name string, text []byte) ([]byte, error) {
	var document any
	if err := yaml.Unmarshal(text, &document); err != nil {
		return nil, err
	}
	return rewriteYAML(document, func(value string) (string, error) { return p.translate(name, value) })
}

// verifyReadOnly returns an error if a service has added a file to a read-only volume.
func (p *project) verifyReadOnly() error {
	for dir, want := range p.copies {
		if got, _ := filepath.Glob(filepath.Join(dir, "*")); !slices.Equal(got, want) {
			return fmt.Errorf("a service wrote to a read-only volume, which now contains %q", got)
		}
	}
	return nil
}
