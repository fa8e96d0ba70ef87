package main

import (
	"testing"
)

func TestMigrateLine(t *testing.T) {
	got := migrateCommand{DataDir: "/var/lib/onced-1", TokensFile: "it's $HOME"}.line()
	if want := `onced migrate --data-dir /var/lib/onced-1 --tokens-file 'it'\''s $HOME'`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
