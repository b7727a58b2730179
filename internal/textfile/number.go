package textfile

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// ParseInteger parses an integer. It refuses separators and exponents: 1.200 is ambiguous, and
// 1.2E+11 has lost digits.
func ParseInteger[T int32 | int64](cell string) (T, error) {
	n, err := strconv.ParseInt(strings.TrimSuffix(strings.TrimSpace(cell), ".0"), 10, 64)
	if errors.Is(err, strconv.ErrRange) || int64(T(n)) != n {
		return 0, fmt.Errorf("%.40s is too large", cell)
	}
	if err != nil {
		return 0, fmt.Errorf("expected a whole number (digits only), found %.40q", cell)
	}
	return T(n), nil
}
