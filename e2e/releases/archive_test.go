//go:build e2e && linux

package releases

import (
	"archive/tar"
	"bytes"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/klauspost/compress/zstd"
)

// pack writes a directory to an archive. It fails if a file contains a path or the name of this machine.
func pack(t *testing.T, dir, archive string) {
	t.Helper()
	host, err := os.Hostname()
	must(t, err)
	private := []string{filepath.Join(os.TempDir(), t.Name())} // All directories of the test and its subtests begin with this.
	if len(host) > 5 {                                         // Any file can contain a shorter name by chance.
		private = append(private, host)
	}
	var packed bytes.Buffer
	compressor, err := zstd.NewWriter(&packed, zstd.WithEncoderLevel(zstd.SpeedBestCompression), zstd.WithWindowSize(128<<20))
	must(t, err)
	files := tar.NewWriter(compressor)
	must(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		must(t, err)
		if entry.IsDir() {
			return files.WriteHeader(&tar.Header{Name: name + "/", Mode: 0o700})
		}
		content, err := os.ReadFile(filepath.Join(dir, name))
		must(t, err)
		for _, text := range private {
			if bytes.Contains(content, []byte(text)) {
				t.Fatalf("%s contains %s", name, text)
			}
		}
		must(t, files.WriteHeader(&tar.Header{Name: name, Mode: 0o600, Size: int64(len(content))}))
		_, err = files.Write(content)
		return err
	}))
	must(t, files.Close())
	must(t, compressor.Close())
	must(t, os.WriteFile(archive, packed.Bytes(), 0o644))
}

// unpack returns a new directory with the files of an archive.
func unpack(t *testing.T, archive string) string {
	t.Helper()
	packed, err := os.ReadFile(archive)
	must(t, err)
	decompressor, err := zstd.NewReader(bytes.NewReader(packed))
	must(t, err)
	defer decompressor.Close()
	dir, files := t.TempDir(), tar.NewReader(decompressor)
	for {
		header, err := files.Next()
		if err == io.EOF {
			return dir
		}
		must(t, err)
		path := filepath.Join(dir, header.Name)
		if header.Typeflag == tar.TypeDir {
			must(t, os.MkdirAll(path, 0o700))
			continue
		}
		content := make([]byte, header.Size)
		_, err = io.ReadFull(files, content)
		must(t, err)
		must(t, os.WriteFile(path, bytes.TrimRight(content, "\x00"), 0o600)) // Logs end with many megabytes of zeros.
		must(t, os.Truncate(path, header.Size))
	}
}
