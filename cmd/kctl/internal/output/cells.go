package output

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/karstlog/karst/cmd/kctl/internal/units"
)

// JoinInts writes broker ids: 1,2,3.
func JoinInts(ids []int32) string {
	var parts []string
	for _, id := range ids {
		parts = append(parts, strconv.Itoa(int(id)))
	}
	return strings.Join(parts, ",")
}

func OrEmpty(s *string) string {
	if s == nil {
		return ""
	}
	return *s
}

func NotNil[T any](list []T) []T {
	if list == nil {
		return []T{}
	}
	return list
}

func SecondsOrNothing(s *float64) string {
	if s == nil {
		return ""
	}
	if *s < 10 {
		return fmt.Sprintf("%.1fs", *s)
	}
	return units.ShortDuration(time.Duration(*s * float64(time.Second)))
}

func TextOrNull(s string) *string {
	if s == "" {
		return nil
	}
	return &s
}
