package wire

import (
	"encoding/json/v2"
	"fmt"
	"reflect"
	"strings"
	"testing"
)

const (
	commonReserve  = `{"op":"reserve","key":"k","scope":"s","fingerprint":"f","owner":"o","lease":"5s","retention":"24h"}`
	commonComplete = `{"key":"k","op":"complete","response":{"status":201,"headers":[["A","b"]],"body":"{\"a\":null}"},"retention":"1h","token":7}`
)

func batchOf(operations ...string) []byte {
	return []byte(`{"operations":[` + strings.Join(operations, " ,\n") + `]}`)
}

// FuzzBatch verifies that a batch that is decoded in one pass has the same requests and errors as otherwise.
func FuzzBatch(f *testing.F) {
	fields := []string{`"op":"renew"`, `"key":""`, `"scope":"\n"`, `"fingerprint":""`, `"owner":""`, `"lease":"1s"`, `"wait":"0s"`, `"wait":"1s"`,
		`"retention":"1ms"`, `"retention":"2h"`, `"takeover":3`, `"token":1`, `"outcome":""`, `"outcome":"unknown"`, `"reason":""`, `"checkpoint":[1]`,
		`"response":{"status":200,"headers":[["A",null]]}`, `"response":null`, `"owner":null`, `"token":null`, `"other":1`, "\"route\":\"\xff\""}
	for _, start := range []string{`"op":"reserve","key":"k","fingerprint":"f"`, `"op":"complete","key":"k","token":1,"outcome":"unknown"`,
		`"op":"complete","key":"k","token":1`, `"op":"release","key":"k"`, `"op":"renew","key":"k"`, `"key":"k"`, `"op":"reserve"`} {
		for _, field := range fields {
			f.Add(batchOf(commonReserve, "{"+start+","+field+"}", commonComplete))
		}
	}
	for _, seed := range []string{`{}`, `null`, `{"operations":null}`, `{"operations":[]}`, `{"operations":[null,1,{}]}`,
		`{"operations":[],"operations":[]}`, `{"operations":[]} 1`, `{"operations":[],"other":1}`, `{"operations":[{"op" 1}]}`} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) { checkOnePass(t, data) })
}

func checkOnePass(t *testing.T, data []byte) {
	t.Helper()
	got, gotErr := DecodeBatch(data, "t")
	want, wantErr := decodeEachOperation(data, "t")
	if !reflect.DeepEqual(got, want) || !reflect.DeepEqual(gotErr, wantErr) {
		t.Errorf("%.500q:\ngot  %.500s\nwant %.500s", data, fmt.Sprint(got, gotErr), fmt.Sprint(want, wantErr))
	}
}

func TestOnePassLimitsAnOperation(t *testing.T) {
	for _, size := range []int{maxOperationBytes, maxOperationBytes + 1} {
		checkOnePass(t, batchOf(commonComplete, "{"+strings.Repeat(" ", size-len(commonReserve))+commonReserve[1:]))
	}
}

func TestCommonBatchNeedsOnePass(t *testing.T) {
	data := batchOf(commonReserve, commonComplete, commonReserve, commonComplete)
	got := testing.AllocsPerRun(100, func() { DecodeBatch(data, "t") })
	each := testing.AllocsPerRun(100, func() { decodeEachOperation(data, "t") })
	if got >= each {
		t.Errorf("got %.0f allocations, want fewer than the %.0f of decoding each operation", got, each)
	}
}

// FuzzNull verifies that the check for null is left out only if it would change nothing.
func FuzzNull(f *testing.F) {
	for _, text := range []string{`"null"`, `null`, `"\\",null`, `"\"null"`, `"\"",null`, `"null",nope`, `"\n",null`} {
		f.Add([]byte(`{"token":1,"response":{"status":200,"headers":[[` + text + `,"null"]]}}`))
	}
	f.Add([]byte(`{"token":1,"response":{"status":200,"headers":[["A","\""],["B",null]]}}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		if mayHaveNull(data) || !strings.Contains(string(data), "null") {
			return
		}
		var got, want completeBody
		gotErr, wantErr := json.Unmarshal(data, &got, strict), json.Unmarshal(data, &want, notNull)
		if (gotErr == nil) != (wantErr == nil) || gotErr != nil && describe(gotErr) != describe(wantErr) || gotErr == nil && !reflect.DeepEqual(got, want) {
			t.Errorf("%q: got %+v, %v; want %+v, %v", data, got, gotErr, want, wantErr)
		}
	})
}

func BenchmarkDecodeBatch(b *testing.B) {
	complete := strings.Replace(commonComplete, "null", `null,\"b\":\"`+strings.Repeat("x", 280)+`\"`, 1)
	data := batchOf(strings.Split(strings.Repeat(commonReserve+"\n"+complete+"\n", 49)+commonReserve+"\n"+complete, "\n")...)
	for name, decode := range map[string]func([]byte, string) ([]Operation, error){"one pass": DecodeBatch, "each operation": decodeEachOperation} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				decode(data, "t")
			}
		})
	}
}
