package client

import (
	"log/slog"
	"reflect"
	"strings"
	"sync"
)

// maxRequestDepth ends a cycle through embedded fields, which package json does not follow.
const maxRequestDepth = 20

// warnedFields holds the names that warnOfUncompared has logged.
var warnedFields sync.Map

// warnOfUncompared logs each unexported field of a request that has a value, once per process. The fingerprint misses
// these fields, and its rule cannot change. An error would break the programs in which they are only caches.
func warnOfUncompared(v reflect.Value, log *slog.Logger, depth int) {
	if !v.IsValid() || depth > maxRequestDepth || encodesItself(v) {
		return
	}
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		warnOfUncompared(v.Elem(), log, depth+1)
	case reflect.Slice, reflect.Array, reflect.Map:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			return
		}
		for _, element := range v.Seq2() {
			warnOfUncompared(element, log, depth+1)
		}
	case reflect.Struct:
		_, isProtobuf := v.Type().FieldByName("sizeCache")
		for field, value := range v.Fields() {
			switch {
			case field.Tag.Get("json") == "-", strings.HasPrefix(field.Type.PkgPath(), "sync"):
			case field.IsExported(), field.Anonymous:
				warnOfUncompared(value, log, depth+1)
			case isProtobuf && field.Tag.Get("protobuf") == "": // internal state
			case !value.IsZero():
				name := v.Type().String() + "." + field.Name
				if _, warned := warnedFields.LoadOrStore(name, true); !warned {
					log.Warn("client: a field of Request is not compared, so another value gets the first result; "+
						"export it, or give it the tag `json:\"-\"`", "field", name)
				}
			}
		}
	}
}
