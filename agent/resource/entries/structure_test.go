package entries

import (
	"fmt"
	"os"
	"testing"

	"github.com/muster-hq/muster/internal/resourcetype"
)

func anchoredEdits() []edit {
	const password = `{"path":"/f","match":"^#?Password ","line":"Password no","before":"^Match "}`
	const port = `{"path":"/f","match":"^port","line":"port=2","after":"^\\[b]"}`
	return []edit{
		{"same line in a block", "lines", password, "#Password yes\nMatch User b\nPassword no\n",
			"Password no\nMatch User b\nPassword no\n"},
		{"other line in a block", "lines", password, "a\nMatch User b\nPassword yes\n",
			"a\nPassword no\nMatch User b\nPassword yes\n"},
		{"no pattern", "lines", `{"path":"/f","line":"x","before":"^Match "}`, "Match all\nx\n", "x\nMatch all\nx\n"},
		{"section", "lines", port, "[a]\nport=1\n[b]\nk=1\n[c]\nport=1\n", "[a]\nport=1\n[b]\nport=2\nk=1\n[c]\nport=1\n"},
		{"absent in a section", "lines", `{"ensure":"absent",` + port[1:],
			"[a]\nport=1\n[b]\nport=1\n", "[a]\nport=1\n[b]\n"},
		{"moved up", "lines", `{"path":"/f","match":"^x","line":"x2","before":"^exit"}`,
			"a\nexit\nb\nx1\n", "a\nx2\nexit\nb\n"},
		{"moved down", "lines", `{"path":"/f","line":"x","after":"^a"}`, "x\na\nb\n", "a\nx\nb\n"},
		{"part of a long line", "lines", `{"path":"/f","line":"-c \\","after":"^a"}`, "a \\\n-b\n", "a \\\n-c \\\n-b\n"},
		{"anchor is replaced", "lines", `{"path":"/f","match":"^#?x","line":"x2","after":"^#x"}`, "x1\n#x\nb\n", "x2\nb\n"},
		{"anchor matches the line", "lines", `{"path":"/f","line":"x2","before":"^x"}`, "x1\nx2\n", "x1\nx2\n"},
	}
}

func TestLineEndsUpOnItsSideOfTheAnchor(t *testing.T) { testEdits(t, anchoredEdits()) }

func TestEqualLinesOfDifferentBlocksAreReleasedSeparately(t *testing.T) {
	r := newRig(t, "[a]\n[b]\n")
	want := `{"path":"/f","line":"on","after":"^.%s]"}`
	first := r.Install(t, "lines", "x", fmt.Sprintf(want, "a"))
	second := r.Install(t, "lines", "y", fmt.Sprintf(want, "b"))
	third := r.Install(t, "lines", "z", fmt.Sprintf(want, "b"))
	first.Release(t)
	second.Release(t)
	r.expect(t, "[a]\n[b]\non\n")
	third.Release(t)
	r.expect(t, "[a]\n[b]\n")
}

func valueEdits() []edit {
	const key = `{"path":"/f","section":"s","key":"k","value":"2"}`
	return []edit{
		{"indented lines", "ini", key, "[s]\nk = 1\n  3\n# c\n\n  ::4\nl = 1\n", "[s]\nk = 2\n# c\n\nl = 1\n"},
		{"only the first line is equal", "ini", key, "[s]\nk = 2\n  3\n", "[s]\nk = 2\n"},
		{"absent", "ini", `{"ensure":"absent",` + key[1:], "[s]\na = 1\nk =\n  3\n", "[s]\na = 1\n"},
		{"all keys are indented", "ini", key, "[s]\n\tk = 1\n\tl = 1\n", "[s]\n\tk = 2\n\tl = 1\n"},
		{"key inside a value", "ini", key, "[s]\n a = 1\n   b\n   k=3\n", "[s]\n a = 1\n   b\n   k=3\n k = 2\n"},
		{"backslash without a space", "ini", key, "[s]\nk=a\\\n# c\n--b=1\nl=c:\\\nm=1\n", "[s]\nk=2\n# c\nl=c:\\\nm=1\n"},
		{"reset", "ini", key, "[s]\nk=0\nk=\nk=1\n", "[s]\nk=0\nk=\nk=2\n"},
		{"empty value", "ini", key, "[s]\nk=\n", "[s]\nk=2\n"},
	}
}

func TestValueIsReplacedWithAllItsLinesAndResetsStay(t *testing.T) { testEdits(t, valueEdits()) }

func TestResetAloneStaysInDropIn(t *testing.T) {
	const dir = "/etc/systemd/system/a.service.d"
	r := newRig(t, "[Service]\nExecStart=\n")
	must(t, os.MkdirAll(r.root+dir, 0o755), os.Symlink("../../../../f", r.root+dir+"/a.conf"))
	installed := r.Install(t, "ini", "x", `{"path":"`+dir+`/a.conf","section":"Service","key":"ExecStart","value":"/new"}`)
	r.expect(t, "[Service]\nExecStart=\nExecStart=/new\n")
	installed.Release(t)
	r.expect(t, "[Service]\nExecStart=\n")
}

func TestAmbiguousEditIsRefusedAndNamesTheLines(t *testing.T) {
	const key = `{"path":"/f","section":"s","key":"a_b","value":"2"}`
	for _, c := range []struct{ resourceType, want, content, message string }{
		{"lines", `{"path":"/f","match":"^#?x","line":"x2"}`, "#x\nMatch User a\nx2\n", "lines 1, 3 of /f match"},
		{"lines", `{"path":"/f","line":"x"}`, "a\nMatch User a\n b\n", "block that starts in line 2 of /f"},
		{"lines", `{"path":"/f","line":"x","after":"^\\[b"}`, "[a]\n", "block that starts in line 1 of /f"},
		{"lines", `{"path":"/f","line":"User=a","after":"^Exec"}`, "Exec=a \\\n -b\n", "line 1 of /f ends with a backslash"},
		{"ini", key, "[s]\na_b=1\n[t]\n[s]\na_b=2\n", "lines 2, 5 of /f give the key different values"},
		{"ini", key, "[s]\na_b=1\n  c=1\n", "line 3 of /f is indented deeper"},
		{"ini", key, "[s]\nenv=\n  a_b=1\n", "line 3 of /f is indented deeper"},
		{"ini", key, "[s]\na_b=[\n 1,\n]\n", "lines 2, 3 of /f has no closing"},
		{"ini", key, "[s]\na_b=\"\"\"\nx\n\"\"\"\n", "line 2 of /f has no closing"},
		{"ini", key, "[S]\nA-b=1\n", "line 2 of /f may be this key"},
		{"ini", `{"ensure":"absent",` + key[1:], "[s]\na_b: 1\n", "line 2 of /f may be this key"},
		{"ini", `{"path":"/f","key":"A","value":"2"}`, "a=1\nexport A=1\n", "line 2 of /f may be this key"},
	} {
		r := newRig(t, c.content)
		r.Refuse(t, c.resourceType, c.want, c.message)
		r.expect(t, c.content)
	}
}

const webEntry = `{"name":"web.example.com","addresses":["192.0.2.5"],"aliases":[%s]}`

func aliasEdits() []edit {
	want := fmt.Sprintf(webEntry, `"web","www"`)
	const own = "192.0.2.5\tweb.example.com web www\n"
	return []edit{
		{"lines of its own", "hosts", want, "127.0.1.1 web\n# c\n::2 WEB\n", "# c\n" + own},
		{"shared line", "hosts", want, "127.0.0.1  localhost www web # c\n", "127.0.0.1\tlocalhost # c\n" + own},
		{"with the name", "hosts", want, "127.0.1.1 web web.example.com\n::1 x\n", own + "::1 x\n"},
	}
}

func TestAliasLeavesOtherLines(t *testing.T) { testEdits(t, aliasEdits()) }

func TestAliasThatAnEditAddsOrDropsReturnsToItsLine(t *testing.T) {
	const before = "127.0.1.1 web\n10.0.0.1 old www\n"
	r := newRig(t, before)
	installed := r.Install(t, "hosts", "x", fmt.Sprintf(webEntry, `"web"`))
	edited := r.Install(t, "hosts", "x", fmt.Sprintf(webEntry, `"www"`))
	r.expect(t, "127.0.1.1 web\n10.0.0.1\told\n192.0.2.5\tweb.example.com www\n")
	edited.Undo(t)
	r.expect(t, "10.0.0.1 old www\n192.0.2.5\tweb.example.com web\n")
	r.write(t, before+"192.0.2.5\tweb.example.com web\n")
	installed.Repair(t, "present")
	r.Install(t, "hosts", "x", fmt.Sprintf(webEntry, `"web","www"`))
	installed.Release(t)
	r.expect(t, before)
}

func TestHomeThatOthersMayWriteIsCorrectedUnlessItIsShared(t *testing.T) {
	r := newRig(t, "")
	want := `{"user":"app","keys":["` + keyA + `"]}`
	must(t, os.Mkdir(r.root+"/home", 0o755),
		os.WriteFile(r.root+"/etc/passwd", fmt.Appendf(nil, "app:x:%d:%d::/home:/bin/sh\n", os.Getuid(), os.Getgid()), 0o644))
	installed := r.Install(t, "sshkeys", "x", want)
	must(t, os.Chmod(r.root+"/home", 0o777))
	installed.Repair(t, "present")
	must(t, os.Chmod(r.root+"/home", 0o777|os.ModeSticky))
	r.Refuse(t, "sshkeys", want, "others may write to /home")
}

func TestDriftThatNoDescriptionCanStateIsIncomplete(t *testing.T) {
	const line, key = `{"path":"/f","match":"^k","line":"k=1"}`, `{"path":"/f","key":"k","value":"1"}`
	for content, want := range map[string]bool{"k=2\n": false, "k=1\nk=2\n": true, "k=2\nk=3\n": true} {
		for name, attributes := range map[string]string{"lines": line, "ini": key} {
			r := newRig(t, "")
			installed := r.Install(t, name, "x", attributes)
			r.write(t, content)
			if d := installed.Check(t); d.Empty() || (d.Context[resourcetype.Incomplete] == true) != want {
				t.Errorf("%s in %q: the drift is %v, want incomplete = %t", name, content, d, want)
			}
		}
	}
}
