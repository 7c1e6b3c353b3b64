package entries

import (
	"os"
	"strings"
	"testing"
	"testing/synctest"
)

func TestEditWaitsForTheProgramThatWritesTheFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, "first\n")
		f, err := os.OpenFile(r.root+"/f", os.O_WRONLY|os.O_APPEND, 0)
		must(t, err)
		r.Refuse(t, "ini", `{"path":"/f","key":"k","value":"1"}`, "another program has /f open for writing")
		done := make(chan error)
		go func() {
			_, err := r.Get("hosts").Apply(t.Context(), "db", []byte(`{"name":"db","addresses":["::2"]}`))
			done <- err
		}()

		synctest.Wait()
		_, err = f.WriteString("last\n")
		must(t, err, f.Close(), <-done)
		r.expect(t, "first\nlast\n::2\tdb\n")
	})
}

func TestUserCannotKeepAKeyByHoldingItsFileOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, keyA+"\n")
		f, err := os.OpenFile(r.root+"/f", os.O_WRONLY, 0)
		must(t, err)
		defer f.Close()
		r.Install(t, "sshkeys", "x", `{"user":"app","ensure":"absent","keys":["`+keyA+`"]}`)
		r.expect(t, "")
	})
}

func TestCorrectionDoesNotCreateAFileThatWasFound(t *testing.T) {
	r := newRig(t, "k=0\n")
	found := r.Install(t, "ini", "x", `{"path":"/f","key":"k","value":"1"}`)
	created := r.Install(t, "lines", "x", `{"path":"/g","line":"a"}`)
	must(t, found.CheckCorrection(t), os.Remove(r.root+"/f"), os.Remove(r.root+"/g"), created.CheckCorrection(t))
	if err := found.CheckCorrection(t); err == nil || !strings.Contains(err.Error(), "/f is missing") {
		t.Errorf("CheckCorrection = %v, want that the file is missing", err)
	}
}

func TestDroppedEntryGivesNoAccessBack(t *testing.T) {
	for _, c := range []edit{
		{"absent", "sshkeys", `{"user":"app","ensure":"absent","keys":["` + keyA + `"]}`,
			keyA + "\n" + keyB + "\n", keyB + "\n"},
		{"exclusive", "sshkeys", `{"user":"app","exclusive":true,"keys":["` + keyB + `"]}`,
			keyA + "\n" + keyB + "\n", keyB + "\n"},
		{"restricted", "sshkeys", `{"user":"app","keys":["restrict ` + keyA + `"]}`, keyA + "\n", "restrict " + keyA + "\n"},
		{"added", "sshkeys", `{"user":"app","keys":["` + keyA + `"]}`, keyB + "\n", keyB + "\n"},
		{"line", "lines", `{"path":"/f","match":"^eve ","ensure":"absent"}`, "eve ALL\nbob ALL\n", "bob ALL\n"},
		{"key", "ini", `{"path":"/f","key":"eve","ensure":"absent"}`, "eve=admin\nbob=admin\n", "bob=admin\n"},
		{"value", "ini", `{"path":"/f","key":"k","value":"2"}`, "k=1\n", "k=1\n"},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newRig(t, c.before)
			r.Install(t, c.resourceType, "x", c.want).Drop(t)
			r.expect(t, c.after)
		})
	}
}
