//go:build race

package console_test

// raceEnabled makes the large tests smaller.
const raceEnabled = true
