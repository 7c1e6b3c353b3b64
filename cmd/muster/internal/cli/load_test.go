//go:build load

package cli

import (
	"testing"
)

func TestThousandsOfFilesAreAppliedAndExported(t *testing.T) { applyAndExportFiles(t, 5000) }
