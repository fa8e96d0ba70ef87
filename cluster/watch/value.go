package watch

import "sync"

// Value holds a value. The zero Value is ready to use. It is safe for concurrent use.
type Value[T comparable] struct {
	mu      sync.Mutex
	value   T
	changed chan struct{} // closed when value changes; nil until the next call to Get
}

// Set replaces the value. Setting the same value again is not a change.
func (v *Value[T]) Set(value T) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if value == v.value {
		return
	}
	v.value = value
	if v.changed != nil {
		close(v.changed)
		v.changed = nil
	}
}

// Get returns the value and a channel that is closed when the value changes.
func (v *Value[T]) Get() (value T, changed <-chan struct{}) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.changed == nil {
		v.changed = make(chan struct{})
	}
	return v.value, v.changed
}
