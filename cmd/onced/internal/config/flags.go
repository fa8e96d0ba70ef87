package config

import (
	"os"
	"reflect"
	"strings"
	"time"

	"github.com/alecthomas/kong"

	"github.com/onced/onced/internal/usertext"
)

// EnvName returns the environment variable of a flag, such as ONCED_NODE_ID for node-id.
func EnvName(flag string) string {
	return "ONCED_" + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// CleanEnvironment prepares onced's variables for the parser. It removes empty ones, which the parser would use, and the
// byte order mark and the carriage return that a value from a Windows file has.
func CleanEnvironment() {
	for _, entry := range os.Environ() {
		name, value, _ := strings.Cut(entry, "=")
		switch clean := strings.TrimRight(strings.TrimPrefix(value, usertext.Mark), "\r"); {
		case !strings.HasPrefix(name, "ONCED_"):
		case clean == "":
			os.Unsetenv(name)
		case clean != value:
			os.Setenv(name, clean)
		}
	}
}

// FlagSpellings returns the parser options with which flags accept the same spellings as the file: durations such as 30d,
// and choices in any case.
func FlagSpellings() []kong.Option {
	return []kong.Option{
		kong.TypeMapper(reflect.TypeFor[time.Duration](), kong.MapperFunc(decodeDuration)),
		kong.TypeMapper(reflect.TypeFor[string](), kong.MapperFunc(decodeText)),
	}
}

func decodeDuration(ctx *kong.DecodeContext, target reflect.Value) error {
	token, err := ctx.Scan.PopValue("duration")
	if err != nil {
		return err
	}
	d, err := usertext.ParseDuration(token.String())
	target.SetInt(int64(d))
	return err
}

func decodeText(ctx *kong.DecodeContext, target reflect.Value) error {
	err := ctx.Scan.PopValueInto("string", target.Addr().Interface())
	if ctx.Value.Enum != "" {
		target.SetString(strings.ToLower(target.String()))
	}
	return err
}
