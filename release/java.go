package main

import (
	"archive/zip"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
)

const oldestJDK = 17

var mavenVersions = regexp.MustCompile(`(?s)Apache (Maven [\w.-]+).*Java version: ((\d+)[^,]*)`)

// findJavaTools returns the versions of Maven and of the JDK that it uses.
func findJavaTools(ctx context.Context) (string, error) {
	text, err := output(exec.CommandContext(ctx, "mvn", "--batch-mode", "--version"))
	if err != nil {
		return "", fmt.Errorf("the Java client needs Maven and JDK %d or later (on Debian, install maven and default-jdk-headless): %w", oldestJDK, err)
	}
	return parseJavaTools(text)
}

func parseJavaTools(text string) (string, error) {
	m := mavenVersions.FindStringSubmatch(text)
	if m == nil {
		return "", fmt.Errorf("unexpected output of mvn --version: %q", text)
	}
	if major, err := strconv.Atoi(m[3]); err != nil || major < oldestJDK {
		return "", fmt.Errorf("mvn uses Java %s; set JAVA_HOME to JDK %d or later", m[2], oldestJDK)
	}
	return m[1] + " on JDK " + m[2], nil
}

// writeJar writes the Java client, and the POM that names its dependencies. The jar also contains the POM, but
// Maven 3.8 ignores that copy when it installs a file.
func (r *release) writeJar(ctx context.Context) error {
	dir, name := filepath.Join(r.source, "clients/java"), "onced-"+string(r.version)
	mvn := exec.CommandContext(ctx, "mvn", "--batch-mode", "--quiet", "-Dmaven.test.skip", "-Drevision="+string(r.version), "package")
	mvn.Dir, mvn.Stdout, mvn.Stderr = dir, os.Stderr, os.Stderr
	if err := mvn.Run(); err != nil {
		return fmt.Errorf("building the Java client with Maven: %w", err)
	}
	// The files are packed again, because Maven takes their modes from the build machine.
	jar, err := zip.OpenReader(filepath.Join(dir, "target", name+".jar"))
	if err != nil {
		return err
	}
	defer jar.Close()
	pom, err := fs.ReadFile(jar, "META-INF/maven/io.github.onced/onced/pom.xml")
	if err != nil {
		return err
	}
	files, err := readTree(jar)
	if err != nil {
		return err
	}
	// Programs that read a jar as a stream find the manifest only at its start.
	if i := slices.IndexFunc(files, func(f file) bool { return f.name == "META-INF/MANIFEST.MF" }); i > 0 {
		files[0], files[i] = files[i], files[0]
	}
	return errors.Join(r.writeZip(name+".jar", files), r.write(name+".pom", pom))
}
