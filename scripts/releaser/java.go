package main

import (
	"archive/zip"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
)

const oldestJDK = 25

var mavenVersions = regexp.MustCompile(`(?s)Apache (Maven [\w.-]+).*Java version: ((\d+)[^,]*)`)

// findJavaTools sets r.java. Without the tools, it only warns, because users who build the other packages need no Java.
func (r *release) findJavaTools(ctx context.Context) {
	text, _ := output(exec.CommandContext(ctx, "mvn", "--batch-mode", "--version")) // A failure prints no versions.
	if r.java = parseJavaTools(text); r.java == "" {
		log.Printf("Warning: leaving out the Java client, because it needs Maven and JDK %d or later.", oldestJDK)
	}
}

func parseJavaTools(text string) string {
	m := mavenVersions.FindStringSubmatch(text)
	if m == nil {
		return ""
	}
	if major, err := strconv.Atoi(m[3]); err != nil || major < oldestJDK {
		return ""
	}
	return m[1] + " on JDK " + m[2]
}

// writeJar writes the Java client, and the POM that names its dependencies. The jar also contains the POM, but
// Maven 3.8 ignores that copy when it installs a file.
func (r *release) writeJar(ctx context.Context) error {
	if r.java == "" {
		return nil
	}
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
