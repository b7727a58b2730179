//go:build ostest

package chaos

import (
	"slices"
	"testing"

	"github.com/karstlog/karst/test/internal/network"
)

// Clients can still reach the isolated leader, and request schemas from it that its successor has
// written.
func TestOSSchemaRegistrySurvivesLeaderIsolation(t *testing.T) {
	r := startRegistryLoad(t, startNetworkedCluster(t, 3))
	for range *rounds {
		r.failLeader("cut", func(id int) {
			network.Partition(t, []int{id}, slices.DeleteFunc([]int{1, 2, 3}, func(other int) bool { return other == id }))
		}, func(int) { network.Heal(t) })
	}
	r.checkSchemas()
}
