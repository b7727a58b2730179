package mirror

import (
	"testing"
	"time"
)

func TestDeletionUnderPreviousRetentionTriggersRecheck(t *testing.T) {
	short, long := Retention{time.Second, -1}, Retention{-1, -1}
	log := func(r Retention, start int64) LogState { return LogState{Start: start, End: 9, Retention: r} }
	check := func(f *Follower, asked, now LogState) {
		f.oldest = f.oldest.updated(DivergenceCheckResponse{LogAtRequest: &asked}, now)
	}
	for name, history := range map[string]func(*Follower){
		"the deletion follows the check":     func(f *Follower) { check(f, log(long, 0), log(long, 0)) },
		"the retention changes in the check": func(f *Follower) { check(f, log(short, 5), log(long, 5)) },
		"the retention changes back": func(f *Follower) {
			f.oldest = oldestRecords{retention: long}
			f.NeedsOldestRecordsCheck(log(short, 0))
		},
	} {
		f := &Follower{phase: copying, oldest: oldestRecords{retention: short}}
		history(f)
		f.source.known = true
		if !f.NeedsOldestRecordsCheck(log(long, 5)) || f.Progress(time.Time{}, log(long, 5)).LagRecords != -1 {
			t.Errorf("%s: the copy counts as complete", name)
		}
		check(f, log(long, 5), log(long, 5))
		check(f, log(long, 6), log(long, 6))
		if f.NeedsOldestRecordsCheck(log(long, 7)) {
			t.Errorf("%s: each later deletion costs a check", name)
		}
	}
}
