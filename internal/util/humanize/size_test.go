package humanize

import (
	"fmt"
	"math"
	"testing"
)

func TestParseSize(t *testing.T) {
	const rejected = "0 false false"
	for in, want := range map[string]string{
		"100": "100 true true", "1.5k": "1536 true true", "2 MB": "2097152 true true", "1.1KiB": "1126 false true",
		"9223372036854775807b": "9223372036854775807 true true", "8388608TiB": rejected,
		"": rejected, "k": rejected, "-1k": rejected, "1e3": rejected, "1.2.3k": rejected, "1,5k": rejected, "1PiB": rejected,
	} {
		if got := fmt.Sprint(ParseSize(in)); got != want {
			t.Errorf("%q: %s, want %s", in, got, want)
		}
	}
}

func TestFormatSize(t *testing.T) {
	for n, want := range map[int64]string{
		0: "0 B", 1023: "1023 B", 1024: "1.0 KiB", 1536: "1.5 KiB", 1 << 20: "1.0 MiB", 110 << 20: "110 MiB",
		512 << 20: "512 MiB", 1 << 50: "1.0 PiB", math.MaxInt64: "8.0 EiB",
	} {
		if got := Size(n); got != want {
			t.Errorf("%d: %s, want %s", n, got, want)
		}
	}
}
