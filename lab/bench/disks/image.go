package disks

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// newImage returns a file in dir that has no name and no holes, and is open for direct I/O.
func newImage(dir string, size int64) (*os.File, error) {
	image, err := os.OpenFile(dir, os.O_RDWR|unix.O_TMPFILE|unix.O_DIRECT, 0o600)
	if err != nil {
		return nil, err
	}
	// Allocating the space first finds a full disk early, and keeps the image in few pieces.
	err = unix.Fallocate(int(image.Fd()), 0, 0, size)
	if err == nil {
		err = writeZeros(image, 0, size)
	}
	if err != nil {
		image.Close()
		return nil, err
	}
	return image, nil
}

// fillHoles writes zeros to the ranges of an image that are missing or only allocated, and syncs it.
// Otherwise, the first write to such a range would also change the metadata of the file system below.
func fillHoles(image *os.File) error {
	info, err := image.Stat()
	if err != nil {
		return err
	}
	for end := int64(0); end < info.Size(); {
		start, err := image.Seek(end, unix.SEEK_HOLE)
		if err != nil {
			return err
		}
		end, err = image.Seek(start, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) { // no data follows
			end = info.Size()
		} else if err != nil {
			return err
		}
		if err := writeZeros(image, start, end); err != nil {
			return err
		}
	}
	return image.Sync()
}

func writeZeros(image *os.File, start, end int64) error {
	const chunk = 4 << 20
	// Direct I/O needs aligned memory.
	zeros, err := unix.Mmap(-1, 0, chunk, unix.PROT_READ, unix.MAP_PRIVATE|unix.MAP_ANON)
	if err != nil {
		return err
	}
	defer unix.Munmap(zeros)
	for offset := start; offset < end; offset += chunk {
		if _, err := image.WriteAt(zeros[:min(chunk, end-offset)], offset); err != nil {
			return err
		}
	}
	return nil
}
