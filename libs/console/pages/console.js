// built by console/build.mjs
