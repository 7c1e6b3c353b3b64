package main

import (
	"context"
	_ "embed"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/muster-hq/muster/test/lab/hypervisor"
)

var (
	//go:embed metal.xml
	metalXML []byte
	//go:embed installer.fmt
	installerTemplate []byte
)

// pxeArguments makes a node serve the hypervisor's network beside libvirt's DHCP server.
func pxeArguments() []string {
	return []string{"--pxe-listen", hypervisor.Address + ":8069", "--pxe-organization", "acme", "--pxe-dhcp", "proxy"}
}

// preparePXE serves the pool as a mirror with the stand-in for an installer. Scripts find its address in the file
// "mirror", the installer's answer file in "installer", a machine in "metal.xml", and the pool in "pool".
func (l *lab) preparePXE(ctx context.Context) (stop func(), err error) {
	if err := hypervisor.WriteInstaller(ctx, l.Pool); err != nil {
		return nil, err
	}

	listener, err := l.Listen()
	if err != nil {
		return nil, err
	}

	mirror := &http.Server{Handler: http.FileServer(http.Dir(l.Pool)), ReadHeaderTimeout: time.Minute}
	go func() { _ = mirror.Serve(listener) }() // until it is closed
	err = os.Symlink(l.Pool, filepath.Join(l.dir, "pool"))
	for name, content := range map[string][]byte{
		"mirror":    []byte("http://" + listener.Addr().String()),
		"metal.xml": metalXML,
		"installer": installerTemplate,
	} {
		err = errors.Join(err, os.WriteFile(filepath.Join(l.dir, name), content, 0o644))
	}

	return func() { mirror.Close() }, err
}
