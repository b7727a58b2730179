//go:build ostest

package chaos

import (
	"slices"
	"testing"

	"github.com/karstlog/karst/test/internal/network"
)

// Clients still reach the leader that is cut off, and ask it for what its successor has written.
func TestOSSchemaRegistrySurvivesLeaderIsolation(t *testing.T) {
	r := startRegistryLoad(t, startNetworkedCluster(t, 3))
	for range *rounds {
		r.failLeader("cut", func(id int) {
			network.Partition(t, []int{id}, slices.DeleteFunc([]int{1, 2, 3}, func(other int) bool { return other == id }))
		}, func(int) { network.Heal(t) })
	}
	r.checkSchemas()
}
