package importer

import (
	"fmt"
	"strings"
	"testing"
)

func TestReadReport(t *testing.T) {
	for text, want := range map[string]string{
		"\ufeffPayments\r\nShop;acme\r\n\r\nID;Sum;A.B\r\n#1;1,50;x\r\n;;\r\nTotal;1,50\r\n": "[#1=x]",
		"sep=|\nid|note|a.b\n1|\"two\nlines\"| x \nid|note|a.b\n2|Zo\xeb|y":                  "[1=x 2=y]",
		"name,id,a.b\nTotal Fitness,1,x\n":                                                   "[1=x]",
		`{"id":12345678901234567891,"a":{"b":"x"}}` + "\n\n" + `{"id":null}`:                 "[12345678901234567891=x =]",

		"RH,1\nFH,1\nSH,1\nCH,id,a.b\nSB,1,x\nSF,USD,0,0\nSC,1,\nRF,USD\nRC,1\nFF,1": "[1=x] <nil>",
		"state,id,a.b\nSC,1,x\nSC,1": "[1=x] <nil>",

		"CH,id,a.b\nSB,1\nSC,1": "line 2 does not have",
		"":                      "no header",
		"id,other\n1,x":         `no header with the columns ["a.b"]`,
		"id,a.b,ID\n1,x,2":      "two columns",
		"id,a.b\n1,x\n#2":       "line 3 does not have",
		"id,a.b\n1,\"x\n2,y":    "not closed",
		"id,a.b\n1.23457E+17,x": "a spreadsheet has changed",
		"id,a.b\nZo\xeb,x":      "not UTF-8",
		"PK\x03\x04":            "save it as CSV",
		`[{"id":1}]`:            "JSON array",
		`{"id":1,"id":2}`:       "not valid JSON",
		`{"id":1}`:              `no line has the fields ["a.b"]`,
	} {
		file, err := OpenFile(t.Context(), "-", strings.NewReader(text))
		if err != nil {
			t.Fatal(err)
		}
		rows, err := file.ReadReport([]string{"id", "a.b"})
		file.Close()
		var cells []string
		for _, row := range rows {
			if !row.Margin {
				cells = append(cells, row.Cells["id"]+"="+row.Cells["a.b"])
			}
		}
		if got := fmt.Sprint(cells, err); !strings.Contains(got, want) {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
}

func TestReportIgnoresDeepFields(t *testing.T) {
	allocations := func(levels int) float64 {
		line := `{"a":{"b":"x","c":` + strings.Repeat(`{"a":`, levels) + "1" + strings.Repeat("}", levels+2)
		return testing.AllocsPerRun(1, func() {
			file, err := OpenFile(t.Context(), "-", strings.NewReader(line))
			if err != nil {
				t.Fatal(err)
			}
			defer file.Close()
			if rows, err := file.ReadReport([]string{"a.b"}); err != nil || rows[0].Cells["a.b"] != "x" {
				t.Fatal(rows, err)
			}
		})
	}
	const levels = 1000
	if more := allocations(levels) - allocations(1); more > levels/2 {
		t.Errorf("%d levels take %v more allocations than one", levels, more)
	}
}
