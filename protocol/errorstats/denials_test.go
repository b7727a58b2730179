package errorstats

import (
	"fmt"
	"slices"
	"testing"
)

func denial(user, resource string) ACLDenial {
	return ACLDenial{Principal: user, Operation: 3, ResourceType: 2, Resource: resource}
}

func TestDenialIsListedFromTheFirstRequestForAnHour(t *testing.T) {
	r := newFixture()
	r.AddDenial(denial("", "anonymous"))
	for count := range int64(2) {
		r.AddDenial(denial("User:app", "t"))
		r.advance(3599)
		if all := r.Denials(); len(all) != 1 || all[0].Count != count+1 || all[0].Ago.Seconds() != 3599 {
			t.Fatalf("got %+v", all)
		}
	}
	r.advance(1)
	if all := r.Denials(); len(all) > 0 {
		t.Errorf("after an hour: %+v", all)
	}
}

func TestPollingUsersDoNotEvictAnApplicationsDenial(t *testing.T) {
	for users, want := range map[int]int{1: 1 + maxDenialsPerUser, 40: maxDenials} {
		r := newFixture()
		r.AddDenial(denial("User:app", "t"))
		r.advance(1)
		for i := range 200 * users {
			r.AddDenial(denial(fmt.Sprint("User:ui", i/200), fmt.Sprint(i)))
		}
		r.AddDenial(denial("User:app", "t"))
		all := r.Denials()
		hasNewest := slices.ContainsFunc(all, func(d ACLDenial) bool { return d.Resource == fmt.Sprint(200*users-1) })
		if len(all) != want || all[0].Principal != "User:app" || all[0].Count != 2 || !hasNewest {
			t.Errorf("%d users: %d denials, newest listed: %t, first: %+v", users, len(all), hasNewest, all[0])
		}
	}
}
