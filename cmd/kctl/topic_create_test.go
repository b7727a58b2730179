package main

import (
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

func TestExplicitReplicasWarnOfKafkasMinimum(t *testing.T) {
	testkit.SlowParallel(t)
	w := newWitness(t, karsttest.StartCluster(t, 3).Bootstrap()[0])
	const advice = "config set topic a min.insync.replicas=2"
	w.says("topic create a -r 3 --dry-run", 0, advice)
	w.says("topic create a -r 3", 0, advice)
	w.says(advice, 0, "done")
	w.says("topic create b --assignments 0:1,2,3", 0, "b gets min.insync.replicas=1")
	for _, line := range []string{"c", "d -r 1", "e -r 3 -c min.insync.replicas=1", "f -r 3 -c min.insync.replicas=2"} {
		w.says("topic create "+line, 0, "!warning")
	}
}
