package keyscmd

import (
	"fmt"
	"slices"

	"github.com/onced/onced/cmd/onced/internal/importer"
)

// This file reads a report that has a row for each change of a payment. Only --payment tells which rows belong together,
// because a key can have several payments, and one of them can be open although another was refused.

// finalRows removes the rows that a success or a refusal of the same payment replaces, wherever that is in the file. Of several
// successes, the first one provides the response.
func (p *report) finalRows(rows []importer.ReportRow) []importer.ReportRow {
	success := map[string]int{} // the line, by payment
	refused := map[string]bool{}
	for _, row := range slices.Backward(rows) {
		payment, kind := p.paymentOf(row)
		switch {
		case row.Cells[p.Payment] == "":
		case p.failed.fitting(row) > 0:
			refused[payment+kind] = true
		case p.succeeded.fitting(row) == len(p.succeeded):
			success[payment] = row.Line
		}
	}
	return slices.DeleteFunc(rows, func(row importer.ReportRow) bool {
		payment, kind := p.paymentOf(row)
		if p.failed.fitting(row) > 0 {
			return false
		}
		if line, ok := success[payment]; ok {
			return row.Line != line
		}
		return refused[payment+kind]
	})
}

// paymentOf returns the ID of a row's payment. kind is the same for rows that differ only in a status other than success.
// It keeps a row such as a fee, which also fits --failed, from counting as the refusal of an open charge.
func (p *report) paymentOf(row importer.ReportRow) (id, kind string) {
	cells := map[string]any{}
	for column := range p.failed {
		cells[column] = row.Cells[column]
	}
	for column := range p.succeeded {
		cells[column] = p.succeeded.fits(row, column)
	}
	return p.match.cells(row) + "\n" + row.Cells[p.Payment], fmt.Sprint(cells)
}
