//go:build e2e

package compose

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"
)

// composeFile is the part of the Compose specification that this package understands. Any other key
// or form of a value is an error, so that a change to the file cannot go untested.
type composeFile struct {
	Services map[string]*service
	Volumes  map[string]struct{}
}

type service struct {
	Build           struct{ Context, Dockerfile, Target string }
	Command         []string
	Environment     map[string]string
	Volumes         []mount
	Ports           []port
	DependsOn       map[string]struct{ Condition string } `yaml:"depends_on"`
	Healthcheck     struct{ Test []string }
	StopGracePeriod time.Duration `yaml:"stop_grace_period"`

	// These settings have no effect on a process. Only the tests with containers cover them.
	Image       string
	Restart     string
	ReadOnly    bool     `yaml:"read_only"`
	CapDrop     []string `yaml:"cap_drop"`
	SecurityOpt []string `yaml:"security_opt"`
	ExtraHosts  []string `yaml:"extra_hosts"`

	image image
}

// mount is an entry of volumes, SOURCE:TARGET or SOURCE:TARGET:ro.
type mount struct {
	source, target string
	readOnly       bool
}

func (m *mount) UnmarshalText(text []byte) error {
	rest, readOnly := strings.CutSuffix(string(text), ":ro")
	source, target, _ := strings.Cut(rest, ":")
	if !path.IsAbs(target) || strings.Contains(target, ":") {
		return fmt.Errorf("unsupported volume %q", text)
	}
	*m = mount{source, path.Clean(target), readOnly}
	return nil
}

// isBind reports whether the source is a directory of the repository instead of a named volume.
func (m mount) isBind() bool { return strings.HasPrefix(m.source, "./") }

// port is an entry of ports, HOST:PORT:CONTAINER_PORT.
type port struct{ published, container string }

func (p *port) UnmarshalText(text []byte) error {
	parts := strings.Split(string(text), ":")
	if len(parts) != 3 || !net.ParseIP(parts[0]).IsLoopback() {
		return fmt.Errorf("the port %q is not published on loopback only, although the API requires no token", text)
	}
	*p = port{parts[0] + ":" + parts[1], parts[2]}
	return nil
}

// readCompose reads docker-compose.yml and the Dockerfiles that it names. getenv supplies its
// variables.
func readCompose(repo fs.FS, getenv func(string) string) (*composeFile, error) {
	text, err := fs.ReadFile(repo, "docker-compose.yml")
	if err != nil {
		return nil, err
	}
	var document map[string]any // Decoding resolves the anchors, so the extensions that hold them can go.
	if err := yaml.Unmarshal(text, &document); err != nil {
		return nil, err
	}
	maps.DeleteFunc(document, func(key string, _ any) bool { return strings.HasPrefix(key, "x-") })
	if text, err = rewriteYAML(document, func(s string) (string, error) { return interpolate(s, getenv) }); err != nil {
		return nil, err
	}
	var file composeFile
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	decoder.KnownFields(true)
	if err := decoder.Decode(&file); err != nil {
		return nil, fmt.Errorf("docker-compose.yml is invalid, or this test must learn a new setting: %w", err)
	}
	published := map[string]bool{}
	for name, s := range file.Services {
		if err := file.complete(repo, s); err != nil {
			return nil, fmt.Errorf("service %s: %w", name, err)
		}
		for _, p := range s.Ports {
			if published[p.published] {
				return nil, fmt.Errorf("%s is published twice", p.published)
			}
			published[p.published] = true
		}
	}
	return &file, nil
}

// complete validates a service, and adds the defaults of Compose and of its image.
func (f *composeFile) complete(repo fs.FS, s *service) (err error) {
	if s == nil {
		return errors.New("no settings")
	}
	if s.image, err = readImage(repo, path.Join(s.Build.Context, s.Build.Dockerfile), s.Build.Target); err != nil {
		return err
	}
	if s.Command == nil {
		s.Command = s.image.command
	}
	s.Command = slices.Concat(s.image.entrypoint, s.Command)
	switch test := s.Healthcheck.Test; {
	case test == nil:
		s.Healthcheck.Test = s.image.healthcheck
	case len(test) > 1 && test[0] == "CMD":
		s.Healthcheck.Test = test[1:]
	default:
		return fmt.Errorf("unsupported health check %q; the image has no shell", test)
	}
	maps.Copy(s.image.env, s.Environment)
	s.Environment = s.image.env
	s.StopGracePeriod = cmp.Or(s.StopGracePeriod, 10*time.Second)

	if !slices.Contains([]string{"", "no", "always", "on-failure", "unless-stopped"}, s.Restart) {
		return fmt.Errorf("unsupported restart policy %q", s.Restart)
	}
	for name, dependency := range s.DependsOn {
		if f.Services[name] == nil {
			return fmt.Errorf("depends on %s, which is not a service", name)
		}
		if dependency.Condition != "service_completed_successfully" && dependency.Condition != "service_started" {
			return fmt.Errorf("unsupported condition %q", dependency.Condition)
		}
	}
	for _, m := range s.Volumes {
		if _, declared := f.Volumes[m.source]; !declared && !m.isBind() {
			return fmt.Errorf("the volume %s is not declared", m.source)
		}
		if !m.readOnly && (m.isBind() || !slices.Contains(s.image.writable, m.target)) {
			return fmt.Errorf("%s would not belong to the user of the image", m.target)
		}
	}
	return nil
}

var variable = regexp.MustCompile(`\$\{(\w+):-([^$}]*)\}`)

// interpolate replaces each ${NAME:-default}.
func interpolate(s string, getenv func(string) string) (string, error) {
	if strings.Contains(variable.ReplaceAllString(s, ""), "$") {
		return "", fmt.Errorf("unsupported variable in %q; expected ${NAME:-default}", s)
	}
	return variable.ReplaceAllStringFunc(s, func(reference string) string {
		match := variable.FindStringSubmatch(reference)
		return cmp.Or(getenv(match[1]), match[2])
	}), nil
}

// rewriteYAML applies change to each string value of a decoded document, and encodes the result.
func rewriteYAML(document any, change func(string) (string, error)) ([]byte, error) {
	var problems error
	var walk func(any) any
	walk = func(value any) any {
		switch value := value.(type) {
		case string:
			changed, err := change(value)
			problems = errors.Join(problems, err)
			return changed
		case []any:
			for i := range value {
				value[i] = walk(value[i])
			}
		case map[string]any:
			for key := range value {
				value[key] = walk(value[key])
			}
		}
		return value
	}
	text, err := yaml.Marshal(walk(document))
	return text, errors.Join(problems, err)
}
