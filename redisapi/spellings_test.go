package redisapi

import (
	"strings"
	"testing"

	"github.com/onced/onced/redisapi/internal/script"
)

// lua expands the abbreviations in the scripts of this file.
var lua = strings.NewReplacer(
	"$get", "redis.call('get', KEYS[1])", "$del", "redis.call('del', KEYS[1])", "$extend", "redis.call('pexpire', KEYS[1], ARGV[2])",
	"$own", "redis.call('get', KEYS[1]) == ARGV[1]",
).Replace

// refusedScripts are similar, but have another meaning or are not valid.
var refusedScripts = []string{
	`return $del`,
	`return $get`,
	`if $get then return $del end return 0`,
	`if $get ~= ARGV[1] then return $del else return 0 end`,
	`if not $own then return 0 end return $del`, // not binds more tightly than ==
	`if $own or true then return $del end`,
	`if $own then return 1 end return $del`,
	`if $own then return redis.call('del', KEYS[2]) else return 0 end`,
	`if $own then return redis.call('del', KEYS[1], KEYS[2]) else return 0 end`,
	`if $own then return redis.call('del', ARGV[1]) else return 0 end`,
	`if $own then $del redis.call('publish', KEYS[1], 'free') end`,
	`if $own then $extend return $del end`,
	`if $own then $del return $get end`,
	`if $own then return redis.call('pexpireat', KEYS[1], ARGV[2]) end`,
	`if $own then return redis.call('pexpire', KEYS[1], ARGV[2], 'GT') end`,
	`if $own then return redis.call('pexpire', KEYS[1], ARGV[2] + 1) end`,
	`if $own then return redis.call('pexpire', KEYS[1], ARGV[2] + redis.call('pttl', KEYS[1])) end`,
	`if $own then return redis.call('pexpire', KEYS[1], 1.5) end`,
	`if $own and ARGV[2] == '1' then return $del end`,
	`if $own and redis.call('pttl', KEYS[1]) > 100 then return $del end`,
	`if $own or $get == ARGV[2] then return $del end`,
	`if $own and redis.call('exists', KEYS[2]) == 0 then return $del end`,
	`if tonumber($get) == tonumber(ARGV[1]) then return $del end`,
	`if $get == tonumber(ARGV[1]) then return $del end`,
	`if $get >= ARGV[1] then return $del end`,
	`if $get == ARGV[0] then return $del end`,
	`if $get == '\109ine' then return $del end`,
	`if $get == [[mine]] then return $del end`,
	`if $get == ARGV[1] .. 'x' then return $del end`,
	`if $own then redis.call('set', KEYS[2], 'x') return 1 elseif $get then return 2 end return 3`,
	`if $own then return 1 end return redis.call('set', KEYS[1], ARGV[1], 'nx')`,
	`if $own then return $extend end return redis.call('set', KEYS[1], ARGV[3], 'nx', 'px', ARGV[2])`,
	`if $own then return $extend end return redis.call('set', KEYS[1], ARGV[1], 'nx', 'ex', ARGV[2])`,
	`if redis.call('setnx', KEYS[1], ARGV[1]) == 1 then return $extend end`,
	"if $own then return redis.call('unlin\u212a', KEYS[1]) end", // with the Kelvin sign
	`v = $get if v == ARGV[1] then return $del end`,
	`if $own then local n = $del end return n`,
	`local KEYS = ARGV if $own then return $del end`,
	`if $own then return $del return 1 end`,
	`if $own then return $del else return 0end`,
	`if $own then return $del end end`,
	`if $own then return $del`,
	`if $own then return $del end;;`,
	"if $own then return redis.call\n('del', KEYS[1]) end",
	"--[[ [[ ]] if $own then return $del end",
	"--[[\nif $own then return $del else return 0 end\n]]",
	"#!lua flags=no-writes\nif $own then return $del end",
	"",
}

func TestSimilarScripts(t *testing.T) {
	for _, text := range refusedScripts {
		if _, err := script.Recognize(lua(text)); err == nil {
			t.Errorf("%s: accepted", text)
		}
	}
}
