package javanum

import (
	"strconv"
	"testing"
)

// The expected strings were recorded from Java.
func TestFormattingMatchesJava(t *testing.T) {
	for _, c := range []struct{ number, decimal, double string }{
		{"0", "0", "0.0"},
		{"-0.0", "0.0", "-0.0"},
		{"0e3", "0E+3", "0.0"},
		{"0.00000000", "0E-8", "0.0"},
		{"100", "100", "100.0"},
		{"-1.50", "-1.50", "-1.5"},
		{"1e2", "1E+2", "100.0"},
		{"1.5E+1", "15", "15.0"},
		{"12.50e3", "1.250E+4", "12500.0"},
		{"0.001", "0.001", "0.001"},
		{"0.00099", "0.00099", "9.9E-4"},
		{"1e-05", "0.00001", "1.0E-5"},
		{"0.000001", "0.000001", "1.0E-6"},
		{"-0.0000001", "-1E-7", "-1.0E-7"},
		{"123e-9", "1.23E-7", "1.23E-7"},
		{"9999999.5", "9999999.5", "9999999.5"},
		{"10000000", "10000000", "1.0E7"},
		{"0.12345678901234567890", "0.12345678901234567890", "0.12345678901234568"},
		{"5e-324", "5E-324", "4.9E-324"},
		{"1e400", "1E+400", "Infinity"},
		{"-1e400", "-1E+400", "-Infinity"},
	} {
		f, _ := strconv.ParseFloat(c.number, 64)
		if decimal, double := FormatBigDecimal(c.number), FormatDouble(f); decimal != c.decimal || double != c.double {
			t.Errorf("%s: got %s and %s, want %s and %s", c.number, decimal, double, c.decimal, c.double)
		}
	}
}
