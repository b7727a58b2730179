package main

import (
	"testing"

	"github.com/karstlog/karst/karsttest"
)

func TestAcceptWarnsOfASubjectThatMatchesNoFinding(t *testing.T) {
	w := startSingleBroker(t, karsttest.Topic("orders", 1))
	w.expect("config set topic orders unclean.leader.election.enable=true --yes", 0)
	w.expect("notify accept unclean-elections orders odrers", 0, "odrers +done", "matches unclean-elections:odrers",
		"!matches unclean-elections:orders")
	w.expect("notify accept unclean-elections odrers --undo", 0, "!matches")
}
