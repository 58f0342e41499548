package browser

// PressEnter presses and releases the Enter key. Unlike an event from a script, the key goes to whichever element has
// the focus, and activates that element.
func (b *Browser) PressEnter() {
	b.t.Helper()
	b.call("Input.dispatchKeyEvent", params{"type": "keyDown", "key": "Enter", "windowsVirtualKeyCode": 13, "text": "\r"})
	b.call("Input.dispatchKeyEvent", params{"type": "keyUp", "key": "Enter", "windowsVirtualKeyCode": 13})
}
