package exporter

import (
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync"
)

// cpuMeter measures the share of its cores that the process left unused between two scrapes at least a second apart.
type cpuMeter struct {
	mu                             sync.Mutex
	uptime, cpu, idle, idleSeconds float64
}

func (c *cpuMeter) measure(uptime, cpu float64) (idleShare, idleSeconds float64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if elapsed := uptime - c.uptime; elapsed >= 1 || c.uptime == 0 {
		c.uptime, c.cpu, c.idle = uptime, cpu, max(0, 1-(cpu-c.cpu)/elapsed/float64(runtime.GOMAXPROCS(0)))
		c.idleSeconds += c.idle * elapsed
	}
	return c.idle, c.idleSeconds
}

func (s *scrape) jmxProcess() {
	// Go's scheduler does the work of both Kafka's network threads and its request handler threads.
	if s.byName["process_cpu_seconds_total"] != nil {
		idle, idleSeconds := s.cpu.measure(s.sum("karst_uptime_seconds"), s.sum("process_cpu_seconds_total"))
		s.gauge("kafka_network_socketserver_networkprocessoravgidle_percent", idle)
		s.gauge("kafka_network_socketserver_networkprocessoravgidlepercent", idle)
		s.gauge("kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent", idle)
		s.gauge("kafka_server_kafkarequesthandlerpool_requesthandleravgidlepercent_oneminuterate", idle)
		s.counter("kafka_server_kafkarequesthandlerpool_requesthandleravgidlepercent_total", 1e9*idleSeconds)
	}
	text, _ := os.ReadFile("/proc/self/io") // Linux only, as in Kafka
	for line := range strings.Lines(string(text)) {
		name, value, _ := strings.Cut(line, ":")
		if n, err := strconv.ParseFloat(strings.TrimSpace(value), 64); err == nil && (name == "read_bytes" || name == "write_bytes") {
			s.gauge("kafka_server_kafkaserver_linux_disk_"+name, n)
		}
	}
}
