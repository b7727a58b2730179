package broker

import (
	"cmp"
	"strconv"
	"strings"
)

// RequestName turns an API's label in the metrics into its name in the audit log. The two differ
// for Karst's own requests, whose labels are numbers.
func RequestName(label string) string {
	key, err := strconv.ParseInt(strings.TrimPrefix(label, "Private"), 10, 16)
	if err != nil {
		return label
	}
	return cmp.Or(permissions[int16(key)].name, label)
}
