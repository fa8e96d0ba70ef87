// Adds Mermaid diagrams to the default theme of VitePress.
import { useData, withBase } from 'vitepress'
import theme from 'vitepress/theme'
import { defineComponent, h, onMounted, ref, watch } from 'vue'
// @ts-expect-error Vite bundles the style sheet, which has no types.
import './style.css'

/** @typedef {{ initialize(config: object): void, render(id: string, source: string): Promise<{ svg: string }> }} Mermaid */

/** @type {Promise<Mermaid> | undefined} */
let loading
let drawn = 0

/** Mermaid is large, so only pages with a diagram load it. */
function loadMermaid() {
  return (loading ??= new Promise((resolve, onerror) => {
    const onload = () => resolve(Reflect.get(window, 'mermaid'))
    document.head.append(Object.assign(document.createElement('script'), { src: withBase('/mermaid.js'), onload, onerror }))
  }))
}

const Diagram = defineComponent({
  props: { source: { type: String, required: true } },
  setup(props) {
    const { isDark } = useData()
    const svg = ref('')
    async function draw() {
      const mermaid = await loadMermaid()
      mermaid.initialize({
        startOnLoad: false,
        theme: isDark.value ? 'dark' : 'neutral',
        themeVariables: { actorLineColor: '#8886', noteTextColor: '#fff' }, // Text crosses the lines, so they are faint.
        sequence: { mirrorActors: false, diagramMarginX: 8, actorMargin: 24, width: 120, height: 44 },
      })
      svg.value = (await mermaid.render(`diagram-${drawn++}`, decodeURIComponent(props.source))).svg
    }
    onMounted(() => watch(isDark, draw, { immediate: true }))
    return () => h('div', { class: 'diagram', innerHTML: svg.value })
  },
})

/** @type {import('vitepress').Theme} */
export default { extends: theme, enhanceApp: ({ app }) => void app.component('Diagram', Diagram) }
