//go:build e2e

package compose

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
)

// image is what a stage of a Dockerfile adds to a service.
type image struct {
	entrypoint, command, healthcheck []string
	env                              map[string]string
	workdir                          string
	user                             string
	program                          string   // the path of onced
	writable                         []string // the directories that belong to the user
}

// readImage reads a stage of a Dockerfile, with the stages on which it is based.
func readImage(repo fs.FS, dockerfile, target string) (image, error) {
	text, err := fs.ReadFile(repo, dockerfile)
	if err != nil {
		return image{}, err
	}
	stages := map[string][]string{"scratch": {}}
	var stage string
	for line := range strings.Lines(strings.ReplaceAll(string(text), "\\\n", " ")) {
		switch words := strings.Fields(line); {
		case len(words) == 0 || strings.HasPrefix(words[0], "#"):
		case len(words) == 4 && words[0] == "FROM":
			stage = words[3]
			if base, ok := stages[words[1]]; ok {
				stages[stage] = slices.Clone(base)
			} else {
				stages[stage] = []string{line} // The settings of another image are unknown, so apply rejects this.
			}
		default:
			stages[stage] = append(stages[stage], line)
		}
	}
	if stages[target] == nil {
		return image{}, fmt.Errorf("%s has no stage %q", dockerfile, target)
	}
	i := image{env: map[string]string{}, workdir: "/"}
	owners := map[string]string{}
	for _, line := range stages[target] {
		if !i.apply(strings.TrimSpace(line), owners) {
			return image{}, fmt.Errorf("%s: unsupported instruction %q", dockerfile, strings.TrimSpace(line))
		}
	}
	for dir, owner := range owners {
		if owner == i.user {
			i.writable = append(i.writable, dir)
		}
	}
	return i, nil
}

// apply applies an instruction, and reports whether it is supported. It records the owners of
// copied directories.
func (i *image) apply(line string, owners map[string]string) bool {
	instruction, rest, _ := strings.Cut(line, " ")
	words := strings.Fields(rest)
	if len(words) == 0 {
		return false
	}
	switch instruction {
	case "ENTRYPOINT":
		return json.Unmarshal([]byte(rest), &i.entrypoint) == nil
	case "CMD":
		return json.Unmarshal([]byte(rest), &i.command) == nil
	case "HEALTHCHECK":
		_, command, _ := strings.Cut(rest, "CMD ")
		return json.Unmarshal([]byte(command), &i.healthcheck) == nil
	case "ENV":
		for _, word := range words {
			name, value, ok := strings.Cut(word, "=")
			if !ok || strings.ContainsAny(value, `$"'\`) {
				return false
			}
			i.env[name] = value
		}
	case "WORKDIR":
		i.workdir = rest
		return path.IsAbs(rest)
	case "USER":
		i.user = rest
	case "COPY":
		if len(words) < 2 {
			return false
		}
		source, destination := words[len(words)-2], words[len(words)-1]
		if path.Base(source) == "onced" {
			i.program = destination
		} else if owner, ok := strings.CutPrefix(words[0], "--chown="); ok {
			owners[destination] = owner
		}
	case "EXPOSE": // only documents the ports
	default:
		return false
	}
	return true
}
