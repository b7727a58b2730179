// Package jvm runs Apache Kafka and other Java programs, from the jars that scripts/compare.sh
// fetches.
package jvm

import (
	"os"
	"os/exec"
	"testing"
)

// Command returns a java command with the JVM options of Kafka's scripts. The environment variable
// names the directory of the jars.
func Command(t testing.TB, variable string, args ...string) *exec.Cmd {
	jars := os.Getenv(variable)
	if jars == "" {
		t.Fatal(variable, " is not set: run make compare")
	}
	return exec.Command("java", append([]string{
		"-server", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35",
		"-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", jars + "/*",
	}, args...)...)
}

// FormatKafkaStorage prepares the log directories that a file of properties names.
func FormatKafkaStorage(t testing.TB, config string) {
	cmd := Command(t, "KAFKA_JARS", "kafka.tools.StorageTool", "format", "-t", "MkU3OEVBNTcwNTJENDM2Qg", "-c", config)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
}

// KafkaCommand returns the command of a broker.
func KafkaCommand(t testing.TB, config string) *exec.Cmd {
	return Command(t, "KAFKA_JARS", "-Xms1g", "-Xmx1g", "kafka.Kafka", config)
}
