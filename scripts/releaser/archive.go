package main

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"cmp"
	"compress/gzip"
	"errors"
	"io/fs"
)

// file is an entry of an archive.
type file struct {
	name    string // ends with a slash for a directory
	content []byte
	mode    int64 // 0 means 0644
	owner   int   // ID of the user and the group
}

// readTree returns the files in dir and its subdirectories, sorted by name.
func readTree(dir fs.FS) ([]file, error) {
	var files []file
	err := fs.WalkDir(dir, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := fs.ReadFile(dir, name)
		files = append(files, file{name: name, content: content})
		return err
	})
	return files, err
}

func (r *release) tar(files []file) ([]byte, error) {
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for _, f := range files {
		err := w.WriteHeader(&tar.Header{
			Name: f.name, Size: int64(len(f.content)), Mode: cmp.Or(f.mode, 0o644), Uid: f.owner, Gid: f.owner, ModTime: r.time,
		})
		if err != nil {
			return nil, err
		}
		if _, err := w.Write(f.content); err != nil {
			return nil, err
		}
	}
	err := w.Close()
	return archive.Bytes(), err
}

func (r *release) tarGzip(files []file) ([]byte, error) {
	archive, err := r.tar(files)
	if err != nil {
		return nil, err
	}
	var compressed bytes.Buffer
	w := gzip.NewWriter(&compressed)
	_, err = w.Write(archive)
	err = errors.Join(err, w.Close())
	return compressed.Bytes(), err
}

func (r *release) writeTarGzip(name string, files []file) error {
	archive, err := r.tarGzip(files)
	if err != nil {
		return err
	}
	return r.write(name, archive)
}

func (r *release) writeZip(name string, files []file) error {
	var archive bytes.Buffer
	w := zip.NewWriter(&archive)
	for _, f := range files {
		header := &zip.FileHeader{Name: f.name, Method: zip.Deflate, Modified: r.time}
		header.SetMode(fs.FileMode(cmp.Or(f.mode, 0o644)))
		entry, err := w.CreateHeader(header)
		if err != nil {
			return err
		}
		if _, err := entry.Write(f.content); err != nil {
			return err
		}
	}
	if err := w.Close(); err != nil {
		return err
	}
	return r.write(name, archive.Bytes())
}
