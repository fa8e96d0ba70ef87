package routes

import "testing"

func TestLookupImpliesOnlyItsOwnPolicy(t *testing.T) {
	c, err := decode("gateway: {routes: [null, {lookup: GET /a}, {match: /b}]}")
	if err != nil || len(c.Routes) != 2 || c.Routes[0].OnUnknown != oldPolicyLookup || c.Routes[1].OnUnknown != "" {
		t.Errorf("got %+v, %v", c.Routes, err)
	}
}
