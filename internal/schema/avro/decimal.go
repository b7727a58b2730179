package avro

import (
	"encoding/binary"
	"math/big"
	"strconv"
	"strings"

	"github.com/karstlog/karst/internal/schema/internal/jsontree"
	"github.com/karstlog/karst/internal/util/javanum"
)

// isBigDecimal reports whether the type is big-decimal, in which each value has its own scale. A
// value consists of the unscaled number as Avro bytes, followed by the scale as an int.
func (n *node) isBigDecimal() bool { return n.logical == "big-decimal" && n.kind == kindBytes }

func (n *node) isDecimal() bool { return n.precision > 0 || n.isBigDecimal() }

// decimalBytes encodes a JSON number, or a string that contains one, as a decimal. It never rounds.
func (n *node) decimalBytes(v *jsontree.Value) ([]byte, fieldError) {
	number, err := jsontree.Parse([]byte(v.Text), 0)
	if err != nil || number.Kind != jsontree.Number {
		return nil, jsontree.Errorf(`a decimal must be a number such as "1.50", not %s`, v.Summary())
	}
	if n.isBigDecimal() {
		return bigDecimalBytes(number)
	}
	i, ok := number.Decimal().ScaleToBigInt(n.scale, n.precision)
	if !ok {
		return nil, jsontree.Errorf("%s does not fit a decimal with precision %d and scale %d",
			v.Summary(), n.precision, n.scale)
	}
	return twosComplement(i, n.size), nil
}

func bigDecimalBytes(number *jsontree.Value) ([]byte, fieldError) {
	mantissa, power, _ := strings.Cut(strings.ToLower(number.Text), "e")
	whole, fraction, _ := strings.Cut(mantissa, ".")
	exponent, _ := strconv.ParseInt(power, 10, 48) // 0 if absent; clamped if out of range
	scale := int64(len(fraction)) - exponent
	if int64(int32(scale)) != scale {
		return nil, jsontree.Errorf("the exponent of %s is too large for a big-decimal", number.Summary())
	}
	i, _ := new(big.Int).SetString(whole+fraction, 10)
	var e encoder
	e.lengthPrefixed(twosComplement(i, 0))
	e.long(scale)
	return e.out, nil
}

// checkPrecision rejects the bytes of a decimal that has more digits than the type's precision.
func (n *node) checkPrecision(v *jsontree.Value, b []byte) fieldError {
	if len(b) > maxPrecision || len(strings.TrimPrefix(formatDecimal(b, 0), "-")) > n.precision {
		return jsontree.Errorf("the string %s is read as the raw bytes of a decimal, and the result has more "+
			"than %d digits (the schema's precision); write the number without quotes",
			v.Summary(), n.precision)
	}
	return nil
}

// twosComplement returns i in at least size bytes, big-endian. It overwrites i.
func twosComplement(i *big.Int, size int) []byte {
	negative := i.Sign() < 0
	if negative {
		i.Not(i)
	}
	b := i.FillBytes(make([]byte, max(size, i.BitLen()/8+1)))
	for j := 0; negative && j < len(b); j++ {
		b[j] = ^b[j]
	}
	return b
}

func (d *decoder) bigDecimal(b []byte) fieldError {
	inner := decoder{in: b}
	unscaled, _ := inner.lengthPrefixed(false) // empty after an error
	scale, n := binary.Varint(inner.in)
	switch {
	case len(unscaled) == 0 || n <= 0 || n < len(inner.in) || int64(int32(scale)) != scale:
		return jsontree.Errorf("the bytes are not a valid big-decimal (an unscaled value followed by a scale)")
	case !d.print:
	case len(unscaled) > maxPrecision:
		return jsontree.Errorf("a big-decimal of %d bytes is too long to print", len(unscaled))
	default:
		d.emit(`"` + javanum.FormatBigDecimal(formatDecimal(unscaled, 0)+"e"+strconv.FormatInt(-scale, 10)) + `"`)
	}
	return nil
}

// formatDecimal prints a big-endian two's complement number with scale digits after the point.
func formatDecimal(b []byte, scale int) string {
	n, sign := new(big.Int).SetBytes(b), ""
	if len(b) > 0 && b[0] >= 0x80 {
		n, sign = n.Sub(new(big.Int).Lsh(big.NewInt(1), uint(8*len(b))), n), "-"
	}
	digits := n.String()
	if scale == 0 {
		return sign + digits
	}
	digits = strings.Repeat("0", max(0, scale+1-len(digits))) + digits
	return sign + digits[:len(digits)-scale] + "." + digits[len(digits)-scale:]
}
