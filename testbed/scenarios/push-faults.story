story Releases and uploads go on through kill -9, a full disk and a power cut of all nodes

# The judge looks for acknowledged bytes that are lost, and for half releases.
topology laptop

reads 10/s of 10 objects
pushes 8/s

at 4s kill leader:eu
at 7s start killed
at 11s disk random full
at 15s disk all well
at 20s power-cut all
at 21s start killed
lasts 29s

expect all nodes level within 30s
