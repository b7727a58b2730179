package output

import (
	"fmt"
	"time"

	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/internal/humanize"
)

// JoinInts writes broker ids: 1,2,3.
func JoinInts(ids []int32) string { return humanize.IDs(ids) }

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
