package check

import "testing"

func TestNothingElseMayBeInsideAVirtualenv(t *testing.T) {
	t.Parallel()
	const virtualenv = "virtualenvs: [{path: /opt/v}]\n"
	for _, other := range []string{
		"files: [{path: /opt/v/pip.conf, content: x}]",
		"directories: [{path: /opt/v}]",
		"git: [{path: /opt/v/src, url: /o}]",
		"links: [{path: /l, target: /opt/v}]\nfiles: [{path: /l/a, content: x}]",
	} {
		expect(t, checkRole(t, virtualenv+other, ""), "mistake web.yaml:2…whenever the virtualenv /opt/v is rebuilt")
	}

	expect(t, checkRole(t, virtualenv+"directories: [{path: /opt}, {path: /opt/v2}]", ""))
}
