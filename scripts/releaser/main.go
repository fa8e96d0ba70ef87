// Release builds the files of a release. scripts/release runs it in the root of the repository.
//
// It copies the current commit to a temporary directory, compiles onced for each platform, and packs the binaries and
// the clients. The directory dist/VERSION appears only after all files have been written.
//
// Apart from the signature, the output depends only on the commit, the version, the platforms, and the versions of Go,
// Maven, and the JDK. To keep it that way, every timestamp is the time of the commit, and no file mode, owner, path, or
// host name comes from the build machine.
package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

const (
	summary  = "Makes sensitive HTTP operations happen once"
	license  = "Apache-2.0"
	homepage = "https://github.com/onced/onced"
)

var allPlatforms = []string{"linux/amd64", "linux/arm64", "darwin/amd64", "darwin/arm64"}

// release is a release that is being built.
type release struct {
	version version
	commit  string
	time    time.Time // of the commit
	java    string    // versions of Maven and the JDK, or "" if they are missing
	source  string    // directory with the files of the commit
	work    string    // directory for intermediate files
	out     string    // directory for finished files

	signingKey string // path of the SSH key that signs the checksums, or ""
}

func main() {
	log.SetFlags(0)
	platforms := flag.String("platforms", strings.Join(allPlatforms, ","), "the platforms to build, separated by commas")
	clientsOnly := flag.Bool("clients-only", false, "build only the packages for npm, pip, and Maven")
	var signingKey string
	flag.Func("signing-key", "sign SHA256SUMS with the SSH key in this `file`", func(path string) (err error) {
		if path == "" { // An unset variable must not result in an unsigned release.
			return errors.New("the path is empty")
		}
		signingKey, err = filepath.Abs(path)
		return err
	})
	flag.Usage = func() {
		log.Print("Usage: scripts/release [--platforms LIST | --clients-only] [--signing-key FILE] VERSION")
		flag.PrintDefaults()
	}
	flag.Parse()
	if flag.NArg() != 1 {
		flag.Usage()
		os.Exit(2)
	}
	selected := strings.Split(*platforms, ",")
	if *clientsOnly {
		flag.Visit(func(f *flag.Flag) {
			if f.Name == "platforms" {
				log.Fatal("release: --clients-only and --platforms cannot be combined")
			}
		})
		selected = nil
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, flag.Arg(0), selected, signingKey); err != nil {
		log.Fatal("release: ", err)
	}
}

func run(ctx context.Context, name string, platforms []string, signingKey string) error {
	version, err := parseVersion(name)
	if err != nil {
		return err
	}
	platforms = slices.Compact(slices.Sorted(slices.Values(platforms)))
	for _, platform := range platforms {
		if !slices.Contains(allPlatforms, platform) {
			return fmt.Errorf("unknown platform %q; expected one of %s", platform, strings.Join(allPlatforms, ", "))
		}
	}
	target := filepath.Join("dist", string(version))
	if _, err := os.Lstat(target); err == nil {
		return fmt.Errorf("%s already exists; delete it, or choose another version", target)
	}
	dist, err := filepath.Abs("dist")
	if err != nil {
		return err
	}
	if err := os.MkdirAll(dist, 0o755); err != nil {
		return err
	}
	work, err := os.MkdirTemp(dist, ".build-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(work)
	r := &release{version: version, work: work, source: filepath.Join(work, "source"), out: filepath.Join(work, "out"), signingKey: signingKey}
	if err := r.checkSigningKey(ctx); err != nil {
		return err
	}
	if err := r.checkOut(ctx); err != nil {
		return err
	}
	if err := r.build(ctx, platforms); err != nil {
		return err
	}
	if err := r.sign(ctx, filepath.Join(r.out, "SHA256SUMS")); err != nil {
		return err
	}
	if signingKey != "" {
		log.Print("Signed SHA256SUMS")
	}
	if err := os.Rename(r.out, target); err != nil {
		return err
	}
	log.Printf("Built %s from commit %.12s. Nothing was published.", target, r.commit)
	return nil
}

// build writes all files to r.out. The fast steps come first, so that their errors appear at once.
func (r *release) build(ctx context.Context, platforms []string) error {
	if err := os.Mkdir(r.out, 0o755); err != nil {
		return err
	}
	steps := len(platforms) + 2
	log.Printf("[1/%d] Release notes and clients", steps)
	r.findJavaTools(ctx)
	for _, write := range []func() error{r.writeNotes, r.writeNodePackage, r.writeWheel} {
		if err := write(); err != nil {
			return err
		}
	}
	if err := r.writeJar(ctx); err != nil {
		return err
	}
	var linux []binary
	for i, platform := range platforms {
		log.Printf("[%d/%d] Compiling for %s (a few minutes the first time)", i+2, steps, platform)
		b, err := r.compile(ctx, platform)
		if err != nil {
			return err
		}
		writers := []func(binary) error{r.writeArchive, r.writeSBOM}
		if b.os == "linux" {
			linux = append(linux, b)
			writers = append(writers, r.writePackages)
		}
		for _, write := range writers {
			if err := write(b); err != nil {
				return fmt.Errorf("packing %s: %w", platform, err)
			}
		}
	}
	log.Printf("[%d/%d] Image and checksums", steps, steps)
	if len(linux) > 0 {
		if err := r.writeImage(linux); err != nil {
			return fmt.Errorf("building the image: %w", err)
		}
	}
	return r.writeChecksums()
}

// write adds a file to the release.
func (r *release) write(name string, content []byte) error {
	log.Printf("      %-40s %7d KiB", name, (len(content)+1023)/1024)
	return os.WriteFile(filepath.Join(r.out, name), content, 0o644)
}

func (r *release) writeChecksums() error {
	files, err := readTree(os.DirFS(r.out))
	if err != nil {
		return err
	}
	var sums []byte
	for _, f := range files {
		sums = fmt.Appendf(sums, "%x  %s\n", sha256.Sum256(f.content), f.name)
	}
	return r.write("SHA256SUMS", sums)
}
