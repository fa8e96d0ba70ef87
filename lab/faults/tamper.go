package faults

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/lab/tamper"
)

// Damage is a change to the table of a running node that its checksum does not cover. See package tamper.
type Damage struct {
	Lose  []onced.ID // completed keys whose rows disappear
	Flip  []onced.ID // completed keys whose responses get a wrong bit
	Flush bool       // the damage reaches the disk at once, so that no crash undoes it
}

// tamperInterval is the time between two reads of a request or its result.
const tamperInterval = 50 * time.Millisecond

// Tamper damages the node's table, and waits until that is done. The node must have applied the completions of the keys.
func (f Files) Tamper(ctx context.Context, d Damage) error {
	request, err := json.Marshal(d)
	if err != nil {
		return err
	}
	if err := replaceFile(string(f)+".tamper", string(request)); err != nil {
		return err
	}
	result, err := takeFile(ctx, string(f)+".tampered")
	if err != nil {
		return errors.Join(fmt.Errorf("waiting for the node to damage its table: %w", err), os.RemoveAll(string(f)+".tamper"))
	}
	if len(result) > 0 {
		return fmt.Errorf("damaging the table: %s", result)
	}
	return nil
}

// Attach starts the node's side of [Files.Tamper], which runs until the process ends.
func Attach(n *cluster.Node) {
	f := os.Getenv(filesVariable)
	if f == "" {
		return
	}
	go func() {
		for {
			request, err := takeFile(context.Background(), f+".tamper")
			if err == nil {
				err = damage(n, request)
			}
			result := ""
			if err != nil {
				result = err.Error()
			}
			if err := replaceFile(f+".tampered", result); err != nil {
				return // Tamper reports that there is no result.
			}
		}
	}()
}

func damage(n *cluster.Node, request []byte) error {
	var d Damage
	if err := json.Unmarshal(request, &d); err != nil {
		return err
	}
	for _, id := range d.Lose {
		if err := tamper.LoseRow(n, id); err != nil {
			return err
		}
	}
	for _, id := range d.Flip {
		if err := tamper.FlipBit(n, id); err != nil {
			return err
		}
	}
	if d.Flush {
		return tamper.Flush(n)
	}
	return nil
}

// takeFile waits until a file can be read, removes it, and returns its content.
func takeFile(ctx context.Context, path string) ([]byte, error) {
	for {
		if content, err := os.ReadFile(path); err == nil {
			return content, os.Remove(path)
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(tamperInterval):
		}
	}
}
