package jsontree

import (
	"cmp"
	"math/big"
	"strconv"
	"strings"
)

// Decimal is the exact value of a number: Digits times ten to the power of Exponent. Unlike a
// big.Rat, it takes no more memory for 1e999999999 than the text does.
type Decimal struct {
	Sign     int    // -1, 0 or 1
	Digits   string // without zeros at either end; "" for 0
	Exponent int64
}

// Decimal returns the value of a number.
func (v *Value) Decimal() Decimal {
	text, negative := strings.CutPrefix(v.Text, "-")
	d := Decimal{Sign: 1}
	if negative {
		d.Sign = -1
	}
	if e := strings.IndexAny(text, "eE"); e >= 0 {
		d.Exponent, _ = strconv.ParseInt(text[e+1:], 10, 48) // clamped if out of range
		text = text[:e]
	}
	whole, fraction, _ := strings.Cut(text, ".")
	digits := strings.TrimLeft(whole+fraction, "0")
	if d.Digits = strings.TrimRight(digits, "0"); d.Digits == "" {
		return Decimal{}
	}
	d.Exponent += int64(len(digits) - len(d.Digits) - len(fraction))
	return d
}

// Compare returns -1, 0 or 1 as d is less than, equal to or greater than e.
func (d Decimal) Compare(e Decimal) int {
	if d.Sign != e.Sign {
		return cmp.Compare(d.Sign, e.Sign)
	}
	return d.Sign * cmp.Or(cmp.Compare(d.magnitude(), e.magnitude()), strings.Compare(d.Digits, e.Digits))
}

// magnitude is the number of digits before the point.
func (d Decimal) magnitude() int64 { return int64(len(d.Digits)) + d.Exponent }

// IsInteger reports whether d has no fraction.
func (d Decimal) IsInteger() bool { return d.Exponent >= 0 }

// ScaleToBigInt returns d times ten to the power of scale, if that is an integer of at most
// maxDigits.
func (d Decimal) ScaleToBigInt(scale, maxDigits int) (*big.Int, bool) {
	if d.Sign == 0 {
		return new(big.Int), true
	}
	d.Exponent += int64(scale)
	if !d.IsInteger() || d.magnitude() > int64(maxDigits) {
		return nil, false
	}
	n, ok := new(big.Int).SetString(d.Digits+strings.Repeat("0", int(d.Exponent)), 10)
	if d.Sign < 0 {
		n.Neg(n)
	}
	return n, ok
}

// IsMultipleOf reports whether d divided by e is an integer. e is not 0.
func (d Decimal) IsMultipleOf(e Decimal) bool {
	if d.Sign == 0 || d.Exponent < e.Exponent {
		return d.Sign == 0
	}
	var n, divisor, power big.Int
	n.SetString(d.Digits, 10)
	divisor.SetString(e.Digits, 10)
	power.Exp(big.NewInt(10), big.NewInt(d.Exponent-e.Exponent), &divisor)
	return n.Mul(&n, &power).Mod(&n, &divisor).Sign() == 0
}

func (d Decimal) append(b []byte) []byte {
	if d.Sign < 0 {
		b = append(b, '-')
	}
	b = append(b, cmp.Or(d.Digits, "0")...)
	return strconv.AppendInt(append(b, 'e'), d.Exponent, 10)
}
