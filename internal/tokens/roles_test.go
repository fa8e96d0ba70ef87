package tokens

import "testing"

func TestRoles(t *testing.T) {
	for text, want := range map[string]Roles{
		"client":                               RoleClient,
		"operator,admin":                       RoleOperator | RoleAdmin,
		"client,gateway,operator,admin,backup": AllRoles,
	} {
		if got, err := ParseRoles(text); err != nil || got != want || got.String() != text {
			t.Errorf("%s: got %s, %v", text, got, err)
		}
	}
	if got, err := ParseRoles("admin,operator,admin"); err != nil || got.String() != "operator,admin" {
		t.Errorf("another order: got %s, %v", got, err)
	}
	for _, text := range []string{"", "root", "client,", "client admin"} {
		if got, err := ParseRoles(text); err == nil {
			t.Errorf("%q: got %s", text, got)
		}
	}
}

func TestCheck(t *testing.T) {
	if err := (RoleClient | RoleAdmin).Check(MayChangeMembers); err != nil {
		t.Error(err)
	}
	err := (RoleClient | RoleOperator).Check(MayChangeMembers)
	if want := "this call requires the role admin; the token has client,operator"; err == nil || err.Error() != want {
		t.Errorf("got %v, want %s", err, want)
	}
}
