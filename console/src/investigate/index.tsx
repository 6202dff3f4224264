export function Investigate() { return <div class="page"><h1>Investigate</h1></div> }
