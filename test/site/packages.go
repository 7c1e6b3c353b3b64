package site

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
)

// Pack builds packages of programs into out, as make packages does but with little compression. The programs are for
// this processor, unless their names end like -linux-arm64.
func Pack(ctx context.Context, repository, version, out string, programs ...string) error {
	bin, err := os.MkdirTemp("", "pack")
	if err != nil {
		return err
	}
	defer os.RemoveAll(bin)

	for _, path := range programs {
		name := filepath.Base(path)
		if name == "muster" || name == "muster-agent" {
			name += "-linux-" + runtime.GOARCH
		}

		data, err := os.ReadFile(path)
		if err != nil {
			return err
		}

		if err := os.WriteFile(filepath.Join(bin, name), data, 0o755); err != nil {
			return err
		}
	}

	cmd := exec.CommandContext(ctx, filepath.Join(repository, "deploy", "build-packages"), version, bin, out)
	cmd.Env = append(os.Environ(), "FAST=1")
	if text, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("build the packages: %w\n%s", err, text)
	}

	return nil
}
