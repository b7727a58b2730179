// Package javanum formats numbers as Java does, for clients that depend on the exact text.
package javanum

import (
	"cmp"
	"fmt"
	"math"
	"strconv"
	"strings"
)

// FormatDouble returns the text of Double.toString since Java 19. Earlier versions give a few
// numbers more digits than they need.
func FormatDouble(f float64) string {
	switch abs := math.Abs(f); {
	case math.IsNaN(f):
		return "NaN"
	case math.IsInf(f, 1):
		return "Infinity"
	case math.IsInf(f, -1):
		return "-Infinity"
	case abs == 0 || abs >= 1e-3 && abs < 1e7:
		whole, fraction, _ := strings.Cut(strconv.FormatFloat(f, 'f', -1, 64), ".")
		return whole + "." + cmp.Or(fraction, "0")
	}
	text := strconv.FormatFloat(f, 'E', -1, 64)
	if !strings.Contains(text, ".") {
		text = strconv.FormatFloat(f, 'E', 1, 64) // the nearest two digits, as in 4.9E-324
	}
	mantissa, exponent, _ := strings.Cut(text, "E")
	n, _ := strconv.Atoi(exponent)
	return mantissa + "E" + strconv.Itoa(n)
}

// FormatBigDecimal returns the text of new BigDecimal(number).toString() for a valid JSON number.
// Trailing zeros are preserved. A number whose exponent is too large for Java is returned
// unchanged.
func FormatBigDecimal(number string) string {
	mantissa, power, _ := strings.Cut(strings.ToUpper(number), "E")
	exponent, err := strconv.ParseInt(cmp.Or(power, "0"), 10, 32)
	if err != nil {
		return number
	}
	whole, fraction, _ := strings.Cut(mantissa, ".")
	sign, digits := "", cmp.Or(strings.TrimLeft(whole+fraction, "-0"), "0")
	if number[0] == '-' && digits != "0" {
		sign = "-"
	}
	scale := int64(len(fraction)) - exponent
	switch point := int64(len(digits)) - scale; { // the number of digits before the point
	case scale == 0:
		return sign + digits
	case scale < 0 || point < -5:
		return fmt.Sprintf("%s%sE%+d", sign, strings.TrimSuffix(digits[:1]+"."+digits[1:], "."), point-1)
	case point > 0:
		return sign + digits[:point] + "." + digits[point:]
	default:
		return sign + "0." + strings.Repeat("0", int(-point)) + digits
	}
}
