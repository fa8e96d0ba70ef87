package keys_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/onced/onced"
)

// This file has the actions of a program that only read.

func (p *program) read(id onced.ID) {
	p.call("get", "GET", keyPath(id, ""), id.Tenant, nil)
	p.call("history", "GET", keyPath(id, "/history"), id.Tenant, nil)
	p.call("routes", "GET", "/v1/routes", id.Tenant, nil)
}

func (p *program) list(id onced.ID) {
	query := url.Values{"all_tenants": {fmt.Sprint(!p.oneIn(3))}, "limit": {oneOf(p.random, "1", "3", "100")}}
	role := oneOf(p.random, p.role(id.Tenant), p.role(id.Tenant), "operator")
	path, outcome := "/v1/keys", "list found"
	switch oneOf(p.random, "all", "state", "prefix", "label", "account", "digest", "search", "markers", "decisions") {
	case "state":
		query.Set("state", oneOf(p.random, "completed", "unknown", "in_progress"))
	case "prefix":
		query.Set("prefix", "k1")
		query.Set("scope", id.Scope)
	case "label":
		query.Set("label_value", p.order())
		outcome = "list by label"
	case "account":
		query.Set("all_tenants", "true")
		query.Set("account", id.Tenant)
		outcome = "list by account"
	case "digest":
		query.Set("digest", id.Digest())
		outcome = "list by digest"
	case "search":
		query.Set("id", string(id.Key))
		path, outcome = "/v1/search", "search found"
	case "markers":
		path, outcome = "/v1/redis/markers", "markers found"
	case "decisions":
		role, path, outcome = "operator", "/v1/decisions", "decisions found"
	}
	request := fmt.Sprintf("%s %s GET %s?%s", role, id.Tenant, path, query.Encode())
	items, sizes := p.readPages(role, path, id.Tenant, query)
	if len(sizes) > 0 {
		p.count(outcome)
	}
	if len(sizes) > 1 {
		p.count("list paged")
	}
	p.sortSteps(items)
	p.lines = append(p.lines, p.normalize(fmt.Sprintf("%s -> pages %v\n%s", request, sizes, strings.Join(items, "\n"))))
}

// readPages returns the items of a list, or its problem, and the size of each page. It leaves out empty pages, which depend on the cursors.
func (p *program) readPages(role, path, tenant string, query url.Values) (items []string, sizes []int) {
	for {
		text := p.send(role, "GET", path+"?"+query.Encode(), tenant, nil)
		var page struct {
			Code               string
			Records, Decisions []json.RawMessage
			NextCursor         string `json:"next_cursor"`
		}
		if err := json.Unmarshal([]byte(text), &page); err != nil || page.Code != "" {
			return append(items, text), sizes
		}
		for _, item := range slices.Concat(page.Records, page.Decisions) {
			items = append(items, string(item))
		}
		if size := len(page.Records) + len(page.Decisions); size > 0 {
			sizes = append(sizes, size)
		}
		if page.NextCursor == "" {
			return items, sizes
		}
		query.Set("cursor", page.NextCursor)
	}
}

// sortSteps sorts the steps of a list by their aliases, because their order depends on their keys. Other records stay in place.
func (p *program) sortSteps(records []string) {
	var positions []int
	var steps []string
	for i, record := range records {
		if strings.Contains(record, `"scope":"`+onced.StepScope+`"`) {
			positions, steps = append(positions, i), append(steps, record)
		}
	}
	slices.SortStableFunc(steps, func(a, b string) int {
		return cmp.Compare(p.aliases[stepKeys.FindString(a)], p.aliases[stepKeys.FindString(b)])
	})
	for i, position := range positions {
		records[position] = steps[i]
	}
}

// findRemembered sorts the result, because its order depends on digests of full names.
func (p *program) findRemembered(id onced.ID) {
	query := oneOf(p.random, url.Values{"id": {string(id.Key)}}, url.Values{"label_value": {p.order()}})
	query.Set("all_tenants", fmt.Sprint(p.oneIn(2)))
	path := "/v1/remembered?" + query.Encode()
	text := p.send(p.role(id.Tenant), "GET", path, id.Tenant, nil)
	var result struct {
		Code       string
		Operations []struct {
			CompletedOn string `json:"completed_on"`
			Key         string
			Blocks      bool
		}
	}
	if err := json.Unmarshal([]byte(text), &result); err != nil {
		p.cluster.t.Fatalf("%s: %v", text, err)
	}
	var operations []string
	for _, o := range result.Operations {
		p.count("remembered found")
		operations = append(operations, fmt.Sprint(o))
	}
	slices.Sort(operations)
	p.lines = append(p.lines, fmt.Sprintf("%s GET %s -> %s %v", id.Tenant, path, result.Code, operations))
}
