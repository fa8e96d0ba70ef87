// Command app is the application for go-redis that the tests in e2e run. e2e/redis/apps/README.md describes it.
package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	release = `if redis.call("get", KEYS[1]) == ARGV[1] then return redis.call("del", KEYS[1]) else return 0 end`
	day     = 24 * time.Hour
)

var setting = os.Getenv("SETTING")

func main() {
	url := os.Getenv("REDIS_URL") + "?read_timeout=5s"
	if setting == "once" {
		url += "&max_retries=-1"
	}
	options, err := redis.ParseURL(url)
	if err != nil {
		log.Fatal(err)
	}
	customers, err := strconv.Atoi(os.Getenv("CUSTOMERS"))
	if err != nil {
		log.Fatal(err)
	}
	client := redis.NewClient(options)
	var running sync.WaitGroup
	for range customers {
		running.Go(func() { serve(client) })
	}
	running.Wait()
}

func serve(client *redis.Client) {
	test, err := net.Dial("tcp", "127.0.0.1:"+os.Getenv("TEST_PORT"))
	if err != nil {
		log.Fatal(err)
	}
	for lines := bufio.NewScanner(test); lines.Scan(); {
		result, err := pay(context.Background(), client, lines.Text(), func() string {
			fmt.Fprintln(test, "charge")
			lines.Scan()
			return lines.Text()
		})
		if err != nil {
			result = fmt.Sprintf("error %q", err)
		}
		fmt.Fprintln(test, result)
	}
}

func pay(ctx context.Context, client *redis.Client, order string, charge func() string) (string, error) {
	marker := "busy " + rand.Text()
	if setting == "unique" {
		stored, err := client.SetArgs(ctx, order, marker, redis.SetArgs{Mode: "NX", Get: true, TTL: day}).Result()
		if !errors.Is(err, redis.Nil) && stored != marker {
			result, _, _ := strings.Cut(stored, " ")
			return result, err
		}
	} else if isNew, err := client.SetNX(ctx, order, "busy", day).Result(); err != nil {
		return "", err
	} else if !isNew {
		stored, err := client.Get(ctx, order).Result()
		if errors.Is(err, redis.Nil) {
			return "busy", nil
		}
		return stored, err
	}
	switch result := charge(); {
	case result != "declined":
		return result, client.Set(ctx, order, result, day).Err()
	case setting == "unique":
		return result, client.Eval(ctx, release, []string{order}, marker).Err()
	default:
		return result, client.Del(ctx, order).Err()
	}
}
