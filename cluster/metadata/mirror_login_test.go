package metadata

import "testing"

func TestAnIAMLoginKeepsOlderBrokersOutWhileItIsStored(t *testing.T) {
	im, _, _ := Empty().Apply(1, SetLevel(IAMLevel))
	create := AlterMirror{Name: "msk", Head: &MirrorHead{Settings: map[string]string{
		"security.protocol": "sasl_ssl", "sasl.mechanism": "aws_msk_iam",
	}}}
	if im.CheckLevel(create, func() Support { return Support{1: IAMLevel, 2: IAMLevel - 1} }) == nil {
		t.Error("the login is accepted beside an older broker")
	}
	im, _, err := im.Apply(2, create)
	if err != nil || im.CanGoBelow(IAMLevel) {
		t.Fatalf("older brokers may join: %v", err)
	}
	m, _ := MirrorsOf(im).Get("msk")
	im, _, err = im.Apply(3, AlterMirror{Name: "msk", Version: m.Version, Delete: true})
	if err != nil || !im.CanGoBelow(IAMLevel) {
		t.Errorf("older brokers stay out after the deletion: %v", err)
	}
}
