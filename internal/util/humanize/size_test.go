package humanize

import (
	"fmt"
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
	for n, want := range map[int64]string{1023: "1023 B", 1536: "1.5 KiB", 512 << 20: "512 MiB", 1 << 50: "1.0 PiB"} {
		if got := Size(n); got != want {
			t.Errorf("%d: %s, want %s", n, got, want)
		}
	}
}
