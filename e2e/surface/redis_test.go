//go:build e2e

package surface

import (
	"errors"
	"strings"
	"testing"

	"github.com/gomodule/redigo/redis"
)

// redisVariants are subcommands and options of Redis, which the reply to COMMAND does not include.
var redisVariants = []string{
	"client getname", "client id", "client setinfo lib-name a", "client setname a",
	"command count", "command docs", "command info get",
	"expire k 9 gt", "expire k 9 lt", "expire k 9 nx", "expire k 9 xx",
	"hello 2 auth default a", "hello 2 setname a",
	"script exists a", "script flush",
	"set k v ex 9", "set k v exat 9", "set k v get", "set k v keepttl", "set k v nx", "set k v px 9", "set k v pxat 9", "set k v xx",
}

func listRedis(t *testing.T, b *build) (items []string) {
	node := b.startNode(t, nil)
	if node.redis == "" {
		return nil
	}
	conn := dialRedis(t, node)
	commands, err := redis.Values(conn.Do("command"))
	must(t, err)
	for _, command := range commands {
		description, err := redis.Values(command, nil)
		must(t, err)
		name, err := redis.String(description[0], nil)
		must(t, err)
		items = append(items, name)
	}
	for _, variant := range redisVariants {
		words := strings.Fields(variant)
		if _, err := conn.Do(words[0], redis.Args{}.AddFlat(words[1:])...); !errors.As(err, new(redis.Error)) {
			must(t, err)
			items = append(items, variant)
		}
	}
	return items
}

func dialRedis(t *testing.T, node server) redis.Conn {
	conn, err := redis.Dial("tcp", node.redis, redis.DialReadTimeout(patience))
	must(t, err)
	t.Cleanup(func() { conn.Close() })
	return conn
}
