package metadata

import "testing"

// AddFeature adds a row to the table of features until the end of a test, which must not be parallel.
func AddFeature(t *testing.T, level ClusterLevel, name string, usedBy func(Command) bool) {
	before := levelFeatures
	levelFeatures = append(levelFeatures, levelFeature{level, name, usedBy})
	t.Cleanup(func() { levelFeatures = before })
}
