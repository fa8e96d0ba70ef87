package config

import (
	"fmt"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/redistable"
)

// maxMarkers limits the work for each SET at the Redis port.
const maxMarkers = 16

func (c *checker) markers(list redistable.MarkerList) {
	c.require(list == nil || len(list) > 0, "redis_in_flight: the list is empty; add a marker, or remove the setting")
	c.require(len(list) <= maxMarkers, "redis_in_flight: the list has %d markers; use at most %d", len(list), maxMarkers)
	for i, pattern := range list {
		setting := "redis_in_flight"
		if len(list) > 1 {
			setting = fmt.Sprintf("redis_in_flight: marker %d", i+1)
		}
		c.valid(setting, pattern.Validate())
		c.between(setting+": lease", pattern.Lease, onced.MinLease, onced.MaxLease)
	}
}

// ReadMarkers returns redis_in_flight from the file of a node. It returns nil if path is empty or the file has no such
// setting. It does not check the other settings.
func ReadMarkers(path string) (redistable.MarkerList, error) {
	var settings struct {
		Markers redistable.MarkerList `yaml:"redis_in_flight"`
		Others  map[string]any        `yaml:",inline"`
	}
	file, err := merge(path, &settings, settings, func(string) bool { return false })
	if err != nil {
		return nil, err
	}
	var c checker
	c.markers(settings.Markers)
	return settings.Markers, file.locate(c.err)
}
