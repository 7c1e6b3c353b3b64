package structure

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/drivers/libvirt"
	"github.com/muster-hq/muster/fsm/model"
)

// The table of groups in docs/reference/access.md says what each group may do.
func TestTableOfGroupsMatchesPermissions(t *testing.T) {
	page, err := os.ReadFile("../../docs/reference/access.md")
	if err != nil {
		t.Fatal(err)
	}

	for _, group := range model.GroupNames() {
		row := "| `" + strings.Replace(group, model.GroupDeployers, "deployers", 1) + "` |"
		for _, permission := range model.AllPermissions.List() {
			if model.GroupPermissions(group).Has(permission) {
				row += " yes"
			}

			row += " |"
		}

		if !strings.Contains(string(page), row+"\n") {
			t.Errorf("docs/reference/access.md lacks the row %s", row)
		}
	}
}

// The lab tests create machines from the driver's templates, so they cover the example only while it has the same.
func TestExamplePlatformHasTheTemplatesOfItsDriver(t *testing.T) {
	for name, want := range libvirt.New().Defaults().Files {
		got, err := os.ReadFile(filepath.Join("../../examples/platforms/kvm/files", name))
		if err != nil {
			t.Fatal(err)
		}

		if string(got) != string(want) {
			t.Errorf("copy drivers/libvirt/%s to examples/platforms/kvm/files", name)
		}
	}
}
