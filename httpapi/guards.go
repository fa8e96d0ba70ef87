package httpapi

import (
	"github.com/onced/onced"
	"github.com/onced/onced/internal/wire"
)

func (c *call) allow() error {
	data, err := c.requestBody()
	if err != nil {
		return err
	}
	r, err := wire.DecodeAllow(data, c.id)
	if err != nil {
		return err
	}
	ctx, cancel := c.operatorContext(r.Token == 0)
	defer cancel()
	r.Who = c.caller.Name
	record, err := c.Guards.Allow(ctx, r)
	c.auditKey("allow", err, r.Reason, false)
	return c.replyRecord(record, err)
}

// labelAndAccount reads these filters of a list. An empty one is an error, because it would select all records.
func (p params) labelAndAccount(r *onced.ListRequest) error {
	for _, name := range []string{"label", "label_value", "account"} {
		if value, ok := p[name]; ok && value == "" {
			return onced.Problemf(onced.CodeInvalidRequest, "the parameter %s is empty", name)
		}
	}
	r.Label, r.LabelValue, r.Account = p["label"], p["label_value"], p["account"]
	if r.Label != "" && r.LabelValue == "" {
		return onced.Problemf(onced.CodeInvalidRequest, "the parameter label is only a name, and requires label_value, as in label=order&label_value=A-1042")
	}
	return r.ValidateLabel()
}
