package fairshare

import (
	"fmt"
	"testing"
)

func TestOtherPrincipalsUseReserveAfterLimitIsReached(t *testing.T) {
	s := Slots{Limit: 160}
	takeAll := func(principal string) (n int) {
		for s.TryAcquire(principal) {
			n++
		}
		return n
	}
	for i, want := range []int{160, 10, 10, 10, 10, 0} {
		if got := takeAll(fmt.Sprint(i)); got != want {
			t.Errorf("principal %d gets %d, want %d", i, got, want)
		}
	}
	s.Release("1")
	if greedy, next := takeAll("0"), takeAll("5"); greedy != 0 || next != 1 || s.InUse() != 200 {
		t.Errorf("of a free slot the first gets %d and a new one %d; %d are taken", greedy, next, s.InUse())
	}
}

func TestOvershootDoesNotConsumeReserve(t *testing.T) {
	var l Usage
	for l.Allows("greedy", 79, 160) {
		l.Add("greedy", 79)
	}
	if l.Total() != 3*79 || !l.Allows("other", 10, 160) || l.Allows("other", 11, 160) {
		t.Errorf("with %d taken, another principal does not get exactly its share", l.Total())
	}
}
