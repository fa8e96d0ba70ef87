package watch

import "testing"

func TestValue(t *testing.T) {
	var v Value[int]
	_, changed := v.Get()
	v.Set(0)
	select {
	case <-changed:
		t.Fatal("setting the same value was reported as a change")
	default:
	}
	v.Set(3)
	<-changed
	if got, _ := v.Get(); got != 3 {
		t.Errorf("Get() = %d, want 3", got)
	}
}
