package console

import (
	"testing"
)

func TestEvictedFormSubmissionIsRejectedAsExpired(t *testing.T) {
	s := submissions{known: map[submissionKey]*submission{}}
	keyOf := func(n uint64) submissionKey { return submissionKey{byte(n), byte(n >> 8)} }
	for n := range uint64(maxSubmissions + 1) {
		s.nextSerial()
		sub, _ := s.begin(t.Context(), keyOf(n+1), n+1)
		s.end(sub, outcome{redirect: "/"})
	}
	if len(s.known) != maxSubmissions {
		t.Errorf("%d submissions are remembered", len(s.known))
	}
	for serial, want := range map[uint64]outcome{1: {err: errExpired}, 2: {redirect: "/"}, 9999: {err: errExpired}} {
		if sub, got := s.begin(t.Context(), keyOf(serial), serial); sub != nil || got != want {
			t.Errorf("page %d: %v, want %v", serial, got, want)
		}
	}
}
