package disks

import (
	"fmt"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// Counts is the work on disks. Only the difference between two of them has a meaning.
type Counts struct {
	Syncs   int64 // that programs have requested from the file systems
	Flushes int64 // that the file systems have requested from the devices
	Written int64 // bytes, including the journals
}

// Since returns the work since an earlier count. The same disks must have been mounted at both times.
func (c Counts) Since(before Counts) Counts {
	return Counts{c.Syncs - before.Syncs, c.Flushes - before.Flushes, c.Written - before.Written}
}

// Counts returns the sum of the work on all mounted disks.
func (p *Pool) Counts() (sum Counts, err error) {
	if p == nil {
		return sum, nil
	}
	for _, d := range p.disks {
		if d.dir == "" {
			continue
		}
		c, err := d.counts()
		if err != nil {
			return sum, fmt.Errorf("counting the work on %s: %w", d.loop.Name(), err)
		}
		sum = Counts{sum.Syncs + c.Syncs, sum.Flushes + c.Flushes, sum.Written + c.Written}
	}
	return sum, nil
}

func (d *disk) counts() (Counts, error) {
	stat, err := os.ReadFile(fmt.Sprintf("/sys/dev/block/%d:%d/stat", unix.Major(d.number), unix.Minor(d.number)))
	if err != nil {
		return Counts{}, err
	}
	c, err := parseStat(string(stat))
	if err != nil {
		return c, err
	}
	c.Syncs, err = d.syncs.read()
	return c, err
}

// parseStat returns the flushes and the written bytes in the stat file of a block device.
func parseStat(stat string) (Counts, error) {
	const (
		sectorsField = 6
		flushesField = 15
		sectorBytes  = 512 // regardless of the device
	)
	fields := strings.Fields(stat)
	if len(fields) <= flushesField {
		return Counts{}, fmt.Errorf("the kernel does not count flushes: %q", stat)
	}
	sectors, err := strconv.ParseInt(fields[sectorsField], 10, 64)
	if err != nil {
		return Counts{}, err
	}
	flushes, err := strconv.ParseInt(fields[flushesField], 10, 64)
	return Counts{Flushes: flushes, Written: sectors * sectorBytes}, err
}
