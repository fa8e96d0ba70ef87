package apps

import (
	"archive/zip"
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

// Builds compiles the applications in Go and the Java client, each once for each source tree.
type Builds struct {
	Dir  string
	done map[[2]string]string // the results, by application and source tree
}

// build returns the path of the Go application, or the class path of the Java client.
func (b *Builds) build(ctx context.Context, app, source string) (string, error) {
	if result, ok := b.done[[2]string{app, source}]; ok {
		return result, nil
	}
	java := filepath.Join(source, "clients/java")
	result := java + "/target/classes:" + java + "/target/dependency/*"
	args := []string{"mvn", "--batch-mode", "--quiet", "--file", java, "-Dmaven.test.skip", "package"}
	if app == goApp {
		// Files that are named one by one can be outside the module whose client they use.
		files, err := filepath.Glob(filepath.Join(shopDir(), "goshop/*.go"))
		if err != nil {
			return "", err
		}
		result = filepath.Join(b.Dir, fmt.Sprint("goshop", len(b.done)))
		args = append([]string{"go", "build", "-C", filepath.Join(source, "lab/bench"), "-o", result}, files...)
	}
	if err := compile(ctx, args...); err != nil {
		return "", fmt.Errorf("building the application %s: %w", app, err)
	}
	if b.done == nil {
		b.done = map[[2]string]string{}
	}
	b.done[[2]string{app, source}] = result
	return result, nil
}

func compile(ctx context.Context, args ...string) error {
	command := exec.CommandContext(ctx, args[0], args[1:]...)
	command.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("%w\n%s", err, out)
	}
	return nil
}

// BuildCommit writes the files of a commit below dir, and builds its onced.
func BuildCommit(ctx context.Context, commit, dir string) (*Version, error) {
	v := &Version{Onced: filepath.Join(dir, "baseline"), Source: filepath.Join(dir, "source")}
	if err := extract(ctx, commit, v.Source); err != nil {
		return nil, fmt.Errorf("reading commit %q: %w", commit, err)
	}
	if err := compile(ctx, "go", "build", "-C", v.Source, "-o", v.Onced, "./cmd/onced"); err != nil {
		return nil, fmt.Errorf("building commit %q: %w", commit, err)
	}
	return v, nil
}

// ExtractClients writes the Node.js and Python clients of a commit to dir, for Options.Baseline.
func ExtractClients(ctx context.Context, commit, dir string) error {
	if err := extract(ctx, commit, dir, "clients/node", "clients/python/src"); err != nil {
		return fmt.Errorf("reading the clients of commit %q: %w", commit, err)
	}
	return nil
}

// extract writes the given paths of a commit to dir, or all files if none are given.
func extract(ctx context.Context, commit, dir string, paths ...string) error {
	var stderr bytes.Buffer
	git := exec.CommandContext(ctx, "git", "-C", root(), "archive", "--format=zip", "--", commit)
	git.Args = append(git.Args, paths...)
	git.Stderr = &stderr
	archive, err := git.Output()
	if err != nil {
		return fmt.Errorf("%w: %s", err, bytes.TrimSpace(stderr.Bytes()))
	}
	files, err := zip.NewReader(bytes.NewReader(archive), int64(len(archive)))
	if err != nil {
		return err
	}
	return os.CopyFS(dir, files)
}
