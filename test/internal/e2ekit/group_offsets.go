package e2ekit

import (
	"context"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/karstlog/karst/internal/util/groupoffsets"
)

// TryCommitOffset makes one attempt to commit a group's offset for partition 0 of the topic t.
func TryCommitOffset(ctx context.Context, adm *kadm.Client, group string, at int64) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	var os kadm.Offsets
	os.Add(kadm.Offset{Topic: "t", At: at, LeaderEpoch: -1})
	res, err := adm.CommitOffsets(ctx, group, os)
	if err != nil {
		return err
	}
	return res.Error()
}

// CommittedOffset returns a group's offset for partition 0 of the topic t, which must exist.
func CommittedOffset(t *testing.T, addr, group string) int64 {
	t.Helper()
	res, err := groupoffsets.Fetch(Within(t), kadm.NewClient(Client(t, addr)), group)
	if err != nil {
		t.Fatal(err)
	}
	o, ok := res.Lookup("t", 0)
	if !ok || o.Err != nil {
		t.Fatalf("group %s: %+v", group, o)
	}
	return o.At
}
