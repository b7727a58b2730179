package controller

import (
	"fmt"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
)

func TestMultipleOfBrokerCountIsAssignedEvenly(t *testing.T) {
	const brokers, factor = 6, 3
	s := &script{t: t, im: metadata.EmptyImage()}
	for id := range brokers {
		s.line("brokers", []string{fmt.Sprint("id=", id), fmt.Sprint("rack=r", id/2)})
	}
	for start := range uint64(brokers * brokers) {
		for rounds := 1; rounds <= brokers; rounds++ {
			var load [brokers]int
			for _, replicas := range s.view().placeReplicas(0, rounds*brokers, factor, 2, start) {
				for _, id := range replicas {
					load[id]++
				}
			}
			if n := rounds * factor; load != [brokers]int{n, n, n, n, n, n} {
				t.Errorf("%d rounds from %d give the brokers %v replicas", rounds, start, load)
			}
		}
	}
}
