//go:build load

package cli

import (
	"testing"
)

func TestThousandsOfFilesAreImportedAndExported(t *testing.T) { importAndExportFiles(t, 5000) }
