// A button that opens a small panel. The browser closes it on Escape and on a click outside.

import type { ComponentChildren, JSX } from 'preact'
import { useId, useRef, useState } from 'preact/hooks'

const WIDTH = 300
const MARGIN = 8

export function Menu(props: {
  label: ComponentChildren
  class?: string
  width?: number
  children: (close: () => void) => ComponentChildren
}): JSX.Element {
  const id = useId()
  const button = useRef<HTMLButtonElement>(null)
  const panel = useRef<HTMLDivElement>(null)
  const [isOpen, setOpen] = useState(false)

  function toggle({ newState }: ToggleEvent): void {
    setOpen(newState === 'open')
    if (!button.current || !panel.current) return
    const { left, bottom } = button.current.getBoundingClientRect()
    const { clientWidth } = document.documentElement
    const width = Math.min(props.width ?? WIDTH, clientWidth - 2 * MARGIN)
    const leftMax = clientWidth - width - MARGIN
    Object.assign(panel.current.style, {
      width: `${width}px`,
      left: `${Math.max(MARGIN, Math.min(left, leftMax)) + scrollX}px`,
      top: `${bottom + 6 + scrollY}px`,
    })
  }

  return (
    <>
      <button ref={button} type="button" class={`button ${props.class ?? ''}`} popovertarget={id}>
        {props.label}
      </button>
      <div ref={panel} id={id} class="menu" popover="auto" onBeforeToggle={toggle}>
        {isOpen && props.children(() => panel.current?.hidePopover())}
      </div>
    </>
  )
}
