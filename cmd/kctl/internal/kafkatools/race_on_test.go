//go:build race

package kafkatools

const raceEnabled = true
