// This file reads and edits libvirt's XML without dropping the parts that this package does not know.

package libvirtprovisioning

import "encoding/xml"

// element is any XML element. A nil one has no children and no attributes.
type element struct {
	XMLName    xml.Name
	Attributes []xml.Attr `xml:",any,attr"`
	Children   []*element `xml:",any"`
	Text       string     `xml:",chardata"`
}

// child returns the first child with a name, or nil.
func (e *element) child(name string) *element {
	if e == nil {
		return nil
	}
	for _, c := range e.Children {
		if c.XMLName.Local == name {
			return c
		}
	}
	return nil
}

// get returns the value of an attribute, or "".
func (e *element) get(name string) string {
	if e == nil {
		return ""
	}
	for _, a := range e.Attributes {
		if a.Name.Local == name {
			return a.Value
		}
	}
	return ""
}

// set changes an attribute that the element has.
func (e *element) set(name, value string) {
	for i, a := range e.Attributes {
		if a.Name.Local == name {
			e.Attributes[i].Value = value
		}
	}
}

// sources returns the files of all disks below an element, also those that a snapshot has made backing files.
func (e *element) sources() (files []string) {
	if file := e.get("file"); e.XMLName.Local == "source" && file != "" {
		files = append(files, file)
	}
	for _, c := range e.Children {
		files = append(files, c.sources()...)
	}
	return files
}
