package readmodel

import (
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
)

func TestRevocationsAreEventsOfUsers(t *testing.T) {
	im := metadata.Empty()
	logins := metadata.LoginsOf(im)
	for i, c := range []struct {
		command metadata.Command
		want    string
	}{
		{logins.Revoke("User:alice", 5, true), "user alice was deleted"},
		{logins.Revoke("User:alice", 6, false), "the logins of User:alice were revoked"},
		{metadata.ForgetRevocation("User:alice"), "the revocation of User:alice was removed"},
	} {
		next, delta, err := im.Apply(uint64(i+1), c.command)
		if err != nil {
			t.Fatal(err)
		}
		var e events
		e.describe(1, im, next, delta)
		if len(e.list) != 1 || e.list[0].Text != c.want {
			t.Errorf("%+v, want %q", e.list, c.want)
		}
		im = next
	}
}
