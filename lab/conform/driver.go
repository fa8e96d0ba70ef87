package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/onced/onced/internal/harness"
)

// job is a line that a driver reads.
type job struct {
	Key         string  `json:"key"`
	Request     string  `json:"request"`
	Account     *string `json:"account"`
	Timeout     int     `json:"timeout"` // in seconds
	Work        string  `json:"work"`
	Lookup      *string `json:"lookup"`
	Order       *string `json:"order"`
	OrderLookup *string `json:"order_lookup"`

	payment string // identifies what the ledger must show once
}

// outcome is a line that a driver prints.
type outcome struct {
	Result      json.RawMessage
	Code, Retry string
	Error       *string

	line string
}

// isFinal reports whether a queue would stop retrying the job.
func (o outcome) isFinal() bool { return o.Retry != "same_key" && (o.Code != "" || o.Error == nil) }

// driver is a process of the command under test.
type driver struct {
	harness.Process
	in, out *os.File
	lines   *bufio.Reader // reads out
	logged  int           // bytes of stderr that belong to earlier jobs
}

// pool starts drivers when they are needed, and reuses them.
type pool struct {
	lab   *lab
	env   []string
	slots chan struct{} // has an element for each running job
	idle  chan *driver
}

func (l *lab) newPool(size int, env ...string) *pool {
	return &pool{l, env, make(chan struct{}, size), make(chan *driver, size)}
}

// do gives jobs to one driver, which runs them concurrently. It kills the driver after an error, or if ctx ends first.
func (p *pool) do(ctx context.Context, jobs []job) (outcomes []outcome, stderr string, err error) {
	p.slots <- struct{}{}
	defer func() { <-p.slots }()
	if ctx.Err() != nil {
		return nil, "", ctx.Err()
	}
	d, err := p.take()
	if err != nil {
		return nil, "", fmt.Errorf("cannot be started: %w", err)
	}
	outcomes, err = d.do(ctx, jobs, p.lab.patience)
	if log, _ := os.ReadFile(d.Log); len(log) > d.logged { // The log only adds detail to a report.
		stderr, d.logged = string(log[d.logged:]), len(log)
	}
	if err != nil {
		d.close(0)
	} else {
		p.idle <- d
	}
	return outcomes, stderr, err
}

func (p *pool) take() (d *driver, err error) {
	select {
	case d = <-p.idle:
		return d, nil
	default:
	}
	log := filepath.Join(p.lab.dir, fmt.Sprintf("driver%d.log", p.lab.serial.Add(1)))
	d = &driver{Process: harness.Process{Args: p.lab.command, Env: p.env, Log: log}}
	if d.Stdin, d.in, err = os.Pipe(); err != nil {
		return nil, err
	}
	defer d.Stdin.Close()
	if d.out, d.Stdout, err = os.Pipe(); err != nil {
		return nil, err
	}
	defer d.Stdout.Close()
	d.lines = bufio.NewReaderSize(d.out, 2<<20)
	return d, d.Start()
}

// close ends all drivers. No job may be running.
func (p *pool) close() {
	var closing sync.WaitGroup
	for range len(p.idle) {
		closing.Go(func() { (<-p.idle).close(time.Second) })
	}
	closing.Wait()
}

// do returns errors that continue a sentence about the driver.
func (d *driver) do(ctx context.Context, jobs []job, limit time.Duration) ([]outcome, error) {
	var input any = jobs
	if len(jobs) == 1 {
		input = jobs[0]
	}
	_ = json.NewEncoder(d.in).Encode(input) // If the driver has ended, reading says more.
	var outcomes []outcome
	for range jobs {
		o, err := d.read(ctx, limit)
		if err != nil {
			return nil, err
		}
		outcomes = append(outcomes, o)
	}
	return outcomes, nil
}

func (d *driver) read(ctx context.Context, limit time.Duration) (o outcome, err error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	spare := context.AfterFunc(ctx, func() { d.KillGroup(); d.out.Close() })
	line, err := d.lines.ReadSlice('\n')
	if errors.Is(err, io.EOF) {
		<-d.Done()
	}
	switch {
	case !spare():
		return o, fmt.Errorf("printed no line within %s. It must end each line with a newline, and flush stdout", limit)
	case errors.Is(err, io.EOF) && len(line) == 0:
		return o, fmt.Errorf("ended with %q instead of printing a line. It must handle jobs until stdin ends", d.Err())
	case json.Unmarshal(line, &o) != nil || o.Result == nil && o.Code == "" && o.Error == nil:
		if len(line) == 1 { // PHP begins its warnings with an empty line.
			line, _ = d.lines.Peek(d.lines.Buffered())
		}
		return o, fmt.Errorf("printed %.300q instead of a JSON object with result, code, or error. Logs belong on stderr", line)
	}
	if o.Code != "" || o.Error != nil {
		o.Result = nil
	}
	o.line = compact(line)
	return o, nil
}

func (d *driver) close(grace time.Duration) {
	d.in.Close()
	select {
	case <-d.Done():
	case <-time.After(grace):
	}
	d.KillGroup()
	d.out.Close()
}
