package client

import (
	"cmp"
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"unicode/utf8"

	"github.com/onced/onced"
)

// encodeInput returns the JSON of a named operation's input, and what it decodes to. It fails if a value is lost on the way.
func encodeInput[In any](input In) (text string, decoded In, err error) {
	var b strings.Builder
	encoder := json.NewEncoder(&b)
	encoder.SetEscapeHTML(false) // Escapes would count toward onced.MaxInput.
	if err := encoder.Encode(&input); err != nil {
		return "", decoded, fmt.Errorf("encoding the input: %w", err)
	}
	text = strings.TrimSuffix(b.String(), "\n")
	if decoded, err = decodeInput[In](text); err != nil {
		return "", decoded, err
	}
	if err := findLoss(reflect.ValueOf(&input).Elem(), reflect.ValueOf(&decoded).Elem(), "input"); err != nil {
		return "", decoded, err
	}
	if again, err := json.Marshal(&decoded); err != nil || !reflect.DeepEqual(exactValue(text), exactValue(string(again))) {
		return "", decoded, errors.New("the input changes when it is decoded from JSON, as a large integer in an interface does; use types that keep their values")
	}
	return text, decoded, nil
}

// decodeInput refuses unknown fields, because a resume would otherwise run with the zero value of a renamed one.
func decodeInput[In any](text string) (input In, err error) {
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&input); err != nil {
		return input, fmt.Errorf("decoding the input as %v: %w", reflect.TypeFor[In](), err)
	}
	return input, nil
}

// exactValue decodes valid JSON, and keeps its numbers as they are written.
func exactValue(text string) (value any) {
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.UseNumber()
	_ = decoder.Decode(&value)
	return value
}

// findLoss returns an error that names a part of v that is missing in its decoded copy.
func findLoss(v, decoded reflect.Value, path string) (err error) {
	switch kind := v.Kind(); {
	case v.IsZero(), (kind == reflect.Slice || kind == reflect.Map) && v.Len() == 0:
	case kind == reflect.Interface: // The copy has other types, so the value is checked on its own.
		return findLoss(v.Elem(), v.Elem(), path)
	case kind == reflect.Pointer && decoded.IsNil():
		return findLoss(v.Elem(), reflect.Zero(v.Type().Elem()), path)
	case kind == reflect.Pointer:
		return findLoss(v.Elem(), decoded.Elem(), path)
	case kind == reflect.Struct:
		return findLostField(v, decoded, path)
	case encodesItself(v):
	case kind == reflect.String && !utf8.ValidString(v.String()):
		return onced.Problemf(onced.CodeInvalidRequest, "%s is not valid UTF-8", path)
	case decoded.IsZero():
		return fmt.Errorf("%s is missing in the JSON of the input; check the tags and the embedded types of its struct", path)
	case kind == reflect.Slice || kind == reflect.Array:
		for i := 0; i < min(v.Len(), decoded.Len()) && err == nil; i++ {
			err = findLoss(v.Index(i), decoded.Index(i), path+"[]")
		}
	case kind == reflect.Map:
		for entry := v.MapRange(); err == nil && entry.Next(); {
			if other := decoded.MapIndex(entry.Key()); other.IsValid() {
				err = findLoss(entry.Value(), other, path+"[]")
			}
			err = cmp.Or(err, findLoss(entry.Key(), entry.Key(), "a key of "+path))
		}
	}
	return err
}

func findLostField(v, decoded reflect.Value, path string) (err error) {
	trusted := encodesItself(v)
	for field, value := range v.Fields() { // The method of an embedded type, such as time.Time, drops the other fields.
		trusted = trusted && !(field.Anonymous && encodesItself(value))
	}
	for i := 0; i < v.NumField() && !trusted && err == nil; i++ {
		switch field := v.Type().Field(i); {
		case field.Tag.Get("json") == "-":
		case field.IsExported() || field.Anonymous:
			err = findLoss(v.Field(i), decoded.Field(i), path+"."+field.Name)
		case !v.Field(i).IsZero():
			err = fmt.Errorf("%s.%s is not exported, so JSON would drop it; export it, or give it the tag `json:\"-\"`", path, field.Name)
		}
	}
	return err
}

// encodesItself reports whether package json calls a method of v.
func encodesItself(v reflect.Value) bool {
	implements := func(t reflect.Type) bool {
		return t.Implements(reflect.TypeFor[json.Marshaler]()) || t.Implements(reflect.TypeFor[encoding.TextMarshaler]())
	}
	return implements(v.Type()) || v.CanAddr() && implements(reflect.PointerTo(v.Type()))
}
