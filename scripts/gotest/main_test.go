package main

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestTimes(t *testing.T) {
	const events = `{"Action":"pass","Package":"a/b","Test":"TestQuick","Elapsed":0.9}
{"Action":"pass","Package":"a/b","Test":"TestSlow/part","Elapsed":12}
{"Action":"fail","Package":"a/b","Test":"TestSlow","Elapsed":12.7}
{"Action":"pause","Package":"a/b","Test":"TestParallel/docs/a"}
{"Action":"pause","Package":"a/b","Test":"TestParallel/docs/a/1"}
{"Action":"pass","Package":"a/b","Test":"TestParallel/docs/a/1","Elapsed":3}
{"Action":"pass","Package":"a/b","Test":"TestParallel/docs/a","Elapsed":2}
{"Action":"pass","Package":"a/b","Test":"TestParallel","Elapsed":2}
{"Action":"pass","Package":"a/b","Elapsed":14}
`
	dir := t.TempDir()
	err := filter(strings.NewReader(events), io.Discard, lists(dir), false)
	times, _ := os.ReadFile(filepath.Join(dir, "times"))
	if want := "13\tb.TestSlow\n7\tb.TestParallel\n"; err != nil || string(times) != want {
		t.Errorf("got %q and the error %v, want %q", times, err, want)
	}
}
