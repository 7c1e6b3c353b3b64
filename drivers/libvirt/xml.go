package libvirt

import (
	"encoding/xml"
	"errors"
	"io"
	"strings"

	"libvirt.org/go/libvirtxml"
)

// Limits of a document. libvirt itself reads none that is deeper.
const (
	maxXMLBytes    = 1 << 20
	maxXMLDepth    = 256
	maxXMLElements = 20_000
)

// parseXML parses the XML of a hypervisor or a template into doc, and checks that it can be written again.
func parseXML(text string, doc libvirtxml.Document) (err error) {
	if err := checkXMLSize(text); err != nil {
		return err
	}

	defer func() {
		if recover() != nil { // libvirtxml relies on attributes that a document may lack
			err = errors.New("an element lacks a required attribute")
		}
	}()

	if err := doc.Unmarshal(text); err != nil {
		return err
	}

	_, err = doc.Marshal()
	return err
}

// checkXMLSize refuses a document for which libvirtxml would exhaust the stack or the memory.
func checkXMLSize(text string) error {
	decoder := xml.NewDecoder(strings.NewReader(text))
	var depth, elements int
	for len(text) <= maxXMLBytes && depth <= maxXMLDepth && elements <= maxXMLElements {
		token, err := decoder.RawToken()
		if errors.Is(err, io.EOF) {
			return nil
		}

		if err != nil {
			return err
		}

		switch token.(type) {
		case xml.StartElement:
			depth++
			elements++
		case xml.EndElement:
			depth--
		}
	}

	return errors.New("the XML is too large or too deeply nested")
}
