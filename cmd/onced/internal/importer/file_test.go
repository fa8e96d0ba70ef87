package importer

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/onced/onced/internal/wire"
	"github.com/onced/onced/lab/saved"
)

func jsonlOf(f *File) Source { return &JSONL{File: f, Tenant: "acme"} }

func csvOf(f *File) Source {
	return &CSV{File: f, Table: Table{Target: Target{Defaults: Request{Account: "acme"}, HasScope: true}}}
}

// readFile returns the items of a file as JSON, and its errors.
func readFile(t *testing.T, format func(*File) Source, path string, stdin io.Reader) string {
	t.Helper()
	file, err := OpenFile(t.Context(), path, stdin)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	var result strings.Builder
	err = format(file).Read(t.Context(), "", func(p Page) error {
		for _, e := range p.Entries {
			if e.Err != nil {
				fmt.Fprintf(&result, "failed: %s: %v\n", e.Name, e.Err)
			} else {
				fmt.Fprintf(&result, "%s\n", wire.EncodeItem(e.Item))
			}
		}
		return nil
	})
	if err != nil {
		fmt.Fprintf(&result, "stopped: %v\n", err)
	}
	return result.String()
}

// readText is readFile for a text that arrives byte by byte.
func readText(t *testing.T, format func(*File) Source, text string) string {
	t.Helper()
	return readFile(t, format, "-", iotest.OneByteReader(strings.NewReader(text)))
}

// wantSame verifies that the first text has two valid items, and that all its saved forms and the others have the same.
func wantSame(t *testing.T, format func(*File) Source, clean string, others ...string) {
	t.Helper()
	want := readText(t, format, clean)
	if strings.Count(want, `{"tenant"`) != 2 || strings.Count(want, "\n") != 2 || !strings.Contains(want, `"2025-01-02T10:00:00.123Z"`) {
		t.Fatalf("the clean form results in\n%s", want)
	}
	saved.Each(t, "keys", clean, func(t *testing.T, path string) {
		if got := readFile(t, format, path, nil); got != want {
			t.Errorf("got\n%swant\n%s", got, want)
		}
	})
	for _, form := range saved.Forms(clean) {
		others = append(others, string(form))
	}
	for _, text := range append(others, strings.ReplaceAll(clean, "\n", "\r")) {
		if got := readText(t, format, text); got != want {
			t.Errorf("%q: got\n%swant\n%s", text, got, want)
		}
	}
}

func wantResults(t *testing.T, format func(*File) Source, cases map[string]string) {
	t.Helper()
	for text, want := range cases {
		if got := readText(t, format, text); !strings.Contains(got, want) {
			t.Errorf("%.200q: got %s, want %s", text, got, want)
		}
	}
}

func TestJSONLForms(t *testing.T) {
	const (
		first  = `{"key":"a#1","created_at":"2025-01-02T10:00:00.123Z","response":{"status":201,"body":"é // x"}}`
		second = `{"key":"b","state":"unknown"}`
	)
	wantSame(t, jsonlOf, first+"\n"+second+"\n",
		"# keys\n\n"+first+" # paid\n \t\n// next\n"+second+"// running\n",
		mark+first+"\n"+mark+second,
		strings.Replace(first, "T10:00:00.123Z", " 10:00:00.123456+00", 1)+"\n"+second,
		strings.Replace(first, "T10:00:00.123Z", "T15:30:00.123456+05:30", 1)+"\n"+second,
		strings.Replace(first, `201,`, `201,"headers":null,"body_base64":null,"body_omitted":null,"reference":null,`, 1)+"\n"+
			`{"key":"b","state":"unknown","tenant":null,"scope":null,"key_base64":null,"fingerprint":null,"attempt":null,"route":null,"request":null,`+
			`"created_at":null,"completed_at":null,"expires_at":null,"retention":null,"tombstone":null,"unknown_reason":null,"response":null,`+
			`"value":null,"value_base64":null}`,
	)
}

func TestJSONLMessages(t *testing.T) {
	wantResults(t, jsonlOf, map[string]string{
		"\n" + `{"key":"a","expires_at":"2025-01-02 10:00:00"}`:  `line 2: the field "expires_at" is invalid: "2025-01-02 10:00:00" has no time zone; add`,
		"\r\n" + `{"key":"a","created_at":"01/02/2025"}`:         `line 2: the field "created_at" is invalid: "01/02/2025" is ambiguous`,
		`{"key":"a","state":"unknown","expires_at":"infinity"}`:  `"expires_at":"9999-12-31T23:59:59.999Z"`,
		`{"key":null,"state":"unknown"}`:                         `expected either "key"`,
		`{"key":"a","state":null,"response":{"status":null}}`:    "status 0",
		"{\"key\":\"a\",\"value\":\"caf\xe9\"}":                  "line 1: the line is not valid JSON: invalid UTF-8",
		`{"key":"\ud800","scope":"0","value":""}`:                "line 1: the line is not valid JSON",
		`{"key":"a","value":"{\\"id\\":1}"}`:                     `\copy doubles the backslashes`,
		`{"key":"a","state":"unknown"}{"key":"b"} # two objects`: "line 1: the line is not valid JSON",
		"key,response\na,b\n":                                    "stopped: the file is CSV; import it with onced import csv",
		"sep=;\nkey;response\n":                                  "stopped: the file is CSV",
		"a,b,201\n":                                              "use onced import csv",
		`[{"key":"a"}]`:                                          "stopped: the file is a JSON array",
		"{\n  \"key\": \"a\"\n}\n":                               "stopped: the objects in the file have several lines",
		"\x1f\x8b\x08\x00":                                       "stopped: the file is compressed",
	})
}

func TestCSVForms(t *testing.T) {
	const clean = "key,response,status,created_at\na,\"{\"\"id\"\": \"\"é\"\"}\",201,2025-01-02 10:00:00.123456+00\nb,,,\n"
	header, rows, _ := strings.Cut(clean, "\n")
	first, second, _ := strings.Cut(rows, "\n")
	wantSame(t, csvOf, clean,
		strings.ReplaceAll(clean, ",", ";"),
		strings.ReplaceAll(clean, ",", "\t"),
		strings.ReplaceAll(clean, ",", "|"),
		strings.ReplaceAll(clean, ",", ", "),
		header+"\n"+strings.ReplaceAll(rows, ",", ", "),
		strings.Replace(clean, "201", "201.0", 1),
		strings.Replace(clean, "201", `"201,00"`, 1),
		strings.Replace(clean, "201", "2.01E+02", 1),
		strings.Replace(clean, "2025-01-02 10:00:00.123456+00", "2 Jan 2025 10:00:00.123 AM", 1),
		strings.ReplaceAll(clean, "\n", ",,\n"),
		strings.Replace(clean, "a,", "a   , ", 1),
		strings.Replace(clean, `"{""id"": ""é""}"`, fmt.Sprintf(`\x%x`, `{"id": "é"}`), 1),
		mark+"sep=;\r\n"+strings.ReplaceAll(clean, ",", ";"),
		"id,"+header+`,"note; net",id`+"\n1,"+first+`,NULL,\x00`+"\n2,"+strings.TrimSpace(second)+",\"a\nb\",1.2E+15\n",
		`"KEY", Response ,Status,Created At`+"\n"+rows,
		"# keys\n,,,\n"+header+"\n\n"+first+"\n,,,\n# the \"next\" one\n"+second,
		header+"\n"+first+"\n"+mark+header+"\n"+second,
	)
}

func TestCSVValues(t *testing.T) {
	const header = "key,response,status\n"
	wantResults(t, csvOf, map[string]string{
		header + "a,,200":                             `"state":"unknown"`,
		header + `a,"",200`:                           `"body":""`,
		header + `a,\x,200`:                           `"body":""`,
		header + `a,\xff00,200`:                       `"body_base64":"/wA="`,
		header + `a,\xyz,200`:                         `"body":"\\xyz"`,
		header + "a, x ,200":                          `"body":" x "`,
		header + "a,\"1\r\n\n# 2\r,\"\"\",200\r\n":    `"body":"1\r\n\n# 2\r,\""`,
		header + "a,\"1\n2\",200\nb,x,99":             "failed: line 4: the status",
		"response,key\n, a":                           "the key begins with a space",
		"status, key, response\n200, a, x":            `"body":"x"`,
		header + "#1,x,200":                           `"key":"#1"`,
		header + `12e45,"NULL",200`:                   `"body":"NULL"`,
		"key,response,expires_at\na,,infinity":        `"expires_at":"9999-12-31T23:59:59.999Z"`,
		"key,response,created_at\na,,2025-01-02 3:00": `"created_at":"2025-01-02T03:00:00.000Z"`,
	})
}

func TestCSVMessages(t *testing.T) {
	const header = "key,response,status\n"
	wantResults(t, csvOf, map[string]string{
		"":                                             "stopped: the file is empty",
		"a,x,201\n":                                    "stopped: line 1 is not a header",
		"a\t\\N\t201\n":                                "PostgreSQL's text format",
		"key\tresponse\na\t\\N\n":                      "line 2: response has a backslash or a quote outside of quotes, as in PostgreSQL's text format",
		"key\tresponse\tstatus\na\t1\\n2\t200\n":       "text format",
		header + `a,{"id":1},200`:                      "text format",
		header + `a,\\x00,200`:                         "text format",
		`{"key":"a"}`:                                  "onced import jsonl",
		"PK\x03\x04":                                   "is a spreadsheet",
		"key,status\n":                                 "no column response",
		"key,response,user_id\n":                       `"user_id" is unknown`,
		"key,response,Key\n":                           "two columns with the name key",
		header + `\x41,x,200`:                          "key begins with \\x, so it can be a text or a bytea",
		",key,response\n0,a,\n":                        "field 1 has a value, but no name",
		header + "1.23E+15,x,200":                      `line 2: key is "1.23E+15", so a spreadsheet`,
		"key;response\n1,23457E+15;":                   "a spreadsheet",
		"account,key,response\n42.0,a,":                `account is "42.0"`,
		header + "a,NULL,200":                          "could be a text or a missing value",
		header + "a,caf\xe9,200":                       "line 2: response is not valid UTF-8",
		header + "a,x":                                 "has 2 fields, but the header has 3",
		header + `a,"x"y,200`:                          "continues after its closing quote",
		header + "a,\"x,200\nb,y,200\n":                "stopped: the row in line 2 has a quote that is not closed",
		header + strings.Repeat(",", maxFields):        "stopped: line 2 has more than",
		"key, response, status\na,  x, 200":            "could be padding",
		"status, key, response\n200,  a, x":            "the key begins with a space",
		"status,key,response\n200, a,x":                "the key begins with a space",
		header + "a,x,201.5":                           `the status is "201.5"`,
		"key,response,expires_at\na,,2025-01-02 10:00": `line 2: expires_at: "2025-01-02 10:00" has no time zone; add`,
		"key,response,created_at\na,,01/02/2025 10:00": `line 2: created_at: "01/02/2025 10:00" is ambiguous`,
	})
}

func TestRetentionReplacesInfinity(t *testing.T) {
	table := Table{Target: Target{Retention: time.Hour, HasScope: true}}
	e := table.entry("", row{"account": []byte("a"), "key": []byte("k"), "expires_at": []byte("infinity")})
	if e.Err != nil || e.Item.ExpiresAt != 0 || e.Item.Retention != time.Hour {
		t.Errorf("got %+v", e)
	}
}

// TestResumeFromPipe continues at a position in each saved form, but only if the text before it is the same.
func TestResumeFromPipe(t *testing.T) {
	const rows = 1001
	for name, c := range map[string]struct {
		format      func(*File) Source
		header, row string
	}{
		"JSONL": {jsonlOf, "# keys\n", `{"key":"k%d","state":"unknown"}` + "\n"},
		"CSV":   {csvOf, "key,response,status\n", "k%d,\"two\nlines\",200\n"},
	} {
		read := func(text []byte, position string) (pages []Page, err error) {
			file, _ := OpenFile(t.Context(), "-", bytes.NewReader(text))
			defer file.Close()
			err = c.format(file).Read(t.Context(), position, func(p Page) error {
				pages = append(pages, p)
				return nil
			})
			return pages, err
		}
		text := c.header
		for i := range rows {
			text += fmt.Sprintf(c.row, i)
		}
		for form, content := range saved.Forms(text) {
			all, err := read(content, "")
			if err != nil || len(all) != 2 {
				t.Fatalf("%s, %s: got %d pages, %v", name, form, len(all), err)
			}
			rest, err := read(content, all[0].Next)
			if err != nil || len(rest[0].Entries) != 1 || rest[0].Entries[0].Item.Key != "k1000" {
				t.Errorf("%s, %s: the resumed import read %.200v, %v", name, form, rest, err)
			}
			for _, other := range []string{strings.Replace(text, "k7", "x7", 1), c.header} {
				if _, err := read([]byte(other), all[0].Next); !errors.Is(err, ErrOtherInput) {
					t.Errorf("%s, %s: got %v for another input", name, form, err)
				}
			}
		}
	}
}
