<!-- Draws a Mermaid diagram in the current color scheme. -->
<script>
// Mermaid is large, so only pages with a diagram load it. Its prebuilt script also keeps the site's build fast.
import mermaidURL from "@mermaid-js/tiny/dist/mermaid.tiny.js?url";

let loading;
let drawn = 0;

function loadMermaid() {
  loading ??= new Promise((resolve, reject) => {
    const script = document.createElement("script");
    script.src = mermaidURL;
    script.onload = () => resolve(window.mermaid);
    script.onerror = reject;
    document.head.append(script);
  });
  return loading;
}
</script>

<script setup>
import { useData } from "vitepress";
import { onMounted, ref, watch } from "vue";

const props = defineProps({ source: String });
const { isDark } = useData();
const svg = ref("");

async function draw() {
  const mermaid = await loadMermaid();
  mermaid.initialize({ startOnLoad: false, theme: isDark.value ? "dark" : "default" });

  drawn++;
  const result = await mermaid.render(`diagram-${drawn}`, decodeURIComponent(props.source));
  svg.value = result.svg;
}

onMounted(() => watch(isDark, draw, { immediate: true }));
</script>

<template>
  <div class="diagram" v-html="svg" />
</template>
