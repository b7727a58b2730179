package config

import (
	"strings"
	"testing"
)

func TestOptionRowRequiresACarryPolicy(t *testing.T) {
	for columns, valid := range map[string]bool{
		"own\t-": true, "site\tlower: it hurts": true, "site\t3: it hurts": true,
		"-\t-": false, "keep\t-": false, "site\tless: it hurts": false, "site\tlower": false,
	} {
		row := strings.ReplaceAll("group n INT 1 - per-resource - - honour - Text. ", " ", "\t") + columns
		if _, err := parseTable(row); (err == nil) != valid {
			t.Errorf("%q: %v", columns, err)
		}
	}
}

func TestWeakeningEffectDescribesWeakerValues(t *testing.T) {
	for _, c := range [][3]string{
		{"karst.durability", "cache", "fsync"}, {"flush.ms", "1s", "999"}, {"min.insync.replicas", "2", "10"},
	} {
		o, _ := Lookup(ScopeTopic, c[0])
		if o.DescribeLostGuarantee(c[1], c[2]) == "" ||
			o.DescribeLostGuarantee(c[2], c[1])+o.DescribeLostGuarantee(c[1], c[1])+o.DescribeLostGuarantee(c[1], "") != "" {
			t.Errorf("%s: only %s in place of %s is weaker", c[0], c[1], c[2])
		}
	}
}
