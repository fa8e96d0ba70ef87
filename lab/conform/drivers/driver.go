// Command drivers is the driver of the Go client: go run ./lab/conform -concurrent go run ./lab/conform/drivers
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
)

type object = map[string]any

type job struct {
	Key, Request, Account string
	Timeout               int // in seconds
	Work, Lookup, Order   string
	OrderLookup           string `json:"order_lookup"`
}

func main() {
	c, err := client.New(client.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close(context.Background())
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		line := lines.Text()
		if !strings.HasPrefix(line, "[") {
			line = "[" + line + "]"
		}
		var jobs []job
		if err := json.Unmarshal([]byte(line), &jobs); err != nil {
			log.Fatal(err)
		}
		outcomes := make([]object, len(jobs))
		var running sync.WaitGroup
		for i, j := range jobs {
			running.Go(func() { outcomes[i] = j.run(c) })
		}
		running.Wait()
		for _, outcome := range outcomes {
			if err := json.NewEncoder(os.Stdout).Encode(outcome); err != nil {
				log.Fatal(err)
			}
		}
	}
}

func (j job) run(c *client.Client) object {
	work := func(ctx context.Context, _ client.Attempt) (object, error) {
		return callProvider(ctx, http.MethodPost, j.Work)
	}
	result, err := client.Once(context.Background(), c, j.Key, work, j.options())
	if problem, ok := errors.AsType[*onced.Problem](err); ok {
		return object{"code": problem.Code, "retry": problem.Advice()}
	}
	if err != nil {
		return object{"error": err.Error()}
	}
	return object{"result": result}
}

func (j job) options() *client.OnceOptions[object] {
	timeout := time.Duration(j.Timeout) * time.Second
	options := &client.OnceOptions[object]{Request: j.Request, Account: j.Account, Timeout: timeout, Lease: timeout}
	options.Declined = func(charge object) bool { return charge["declined"] == true }
	if j.Lookup != "" {
		options.Lookup = func(ctx context.Context, _ client.Question) (object, error) {
			return callProvider(ctx, http.MethodGet, j.Lookup)
		}
	}
	if j.Order != "" {
		options.Pays = client.Payment{Order: []string{j.Order}, Proof: true, Lookup: j.lookUpOrder}
	}
	return options
}

func (j job) lookUpOrder(ctx context.Context, _ []string) (onced.OrderStatus, error) {
	order, err := callProvider(ctx, http.MethodGet, j.OrderLookup)
	status, _ := order["status"].(string)
	return onced.OrderStatus(status), err
}

func callProvider(ctx context.Context, method, url string) (body object, err error) {
	request, err := http.NewRequestWithContext(ctx, method, url, nil)
	if err != nil {
		return nil, err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	switch status := response.StatusCode; {
	case method == http.MethodGet && status == http.StatusNotFound:
		return nil, client.ErrNotFound
	case method == http.MethodPost && status == http.StatusTooManyRequests:
		return nil, client.ErrNotExecuted
	case status != http.StatusOK:
		return nil, fmt.Errorf("the provider responded with %d", status)
	}
	err = json.NewDecoder(response.Body).Decode(&body)
	return body, err
}
